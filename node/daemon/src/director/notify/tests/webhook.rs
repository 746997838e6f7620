//! Tests of webhooks, against a minimal HTTP server.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Notify, SecretUrl};
use leasehold_node_core::host::notify::State;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::bench::{LONG, notification};
use crate::director::notify::queue::Queue;
use crate::director::notify::webhook;
use crate::member::delivery::{Delivery, Post};

/// Starts a server that replies to each request with the next status in `answers`; 0 means no
/// reply. The returned channel yields the head and body of each request.
async fn server(answers: Vec<u16>) -> (SecretUrl, mpsc::Receiver<(String, Value)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ops:p%40ss@{}/hook?a=b", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel(64);
    tokio::spawn(async move {
        let mut silent = Vec::new();
        for answer in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut read = Vec::new();
            let (head, body) = loop {
                stream.read_buf(&mut read).await.unwrap();
                let text = String::from_utf8_lossy(&read).into_owned();
                let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
                let length = head.to_lowercase().lines().find_map(|line| {
                    line.strip_prefix("content-length: ").and_then(|value| value.parse().ok())
                });
                if Some(body.len()) == length {
                    break (head.to_owned(), serde_json::from_str(body).unwrap());
                }
            };
            sender.send((head, body)).await.unwrap();
            if answer == 0 {
                silent.push(stream);
                continue;
            }
            let answer = format!("HTTP/1.1 {answer} X\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
        // Stop listening, but keep the unanswered connections open.
        drop(listener);
        std::future::pending::<()>().await;
    });
    (url.as_str().into(), requests)
}

async fn next(requests: &mut mpsc::Receiver<(String, Value)>) -> (String, Value) {
    timeout(LONG, requests.recv()).await.expect("nothing was posted").expect("the server lives")
}

#[tokio::test]
async fn a_notification_is_posted_as_json_and_retried_after_an_error() {
    let (url, mut requests) = server(vec![500, 200, 204]).await;
    let queue = Queue::new("webhook", 8);
    let task = tokio::spawn(webhook::run(url, queue.clone(), Delivery::default()));
    queue.push(notification("VI_1", State::Master, 42, &Notify::default()));
    queue.push(notification("VI_1", State::Backup, 42, &Notify::default()));
    let (head, body) = next(&mut requests).await;
    assert!(head.starts_with("POST /hook?a=b HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("authorization: Basic b3BzOnBAc3M="), "{head}");
    assert!(head.contains("content-type: application/json"), "{head}");
    let wanted = json!({
        "cluster": "c1", "node": "ds1", "kind": "INSTANCE", "name": "VI_1", "state": "MASTER",
        "priority": 100, "epoch": 42, "vips": ["192.168.1.100", "2001:db8::1"],
        "cause": "moved by an operator", "unix_ms": 1_700_000_000_123_u64,
    });
    assert_eq!(body, wanted);
    assert_eq!(next(&mut requests).await.1, wanted, "500 is no success");
    assert_eq!(next(&mut requests).await.1["state"], "BACKUP");
    queue.close();
    timeout(LONG, task).await.expect("it ends when it is closed").unwrap();
}

#[tokio::test]
async fn after_three_failed_attempts_the_next_notification_is_posted() {
    let (url, mut requests) = server(vec![500, 503, 404, 200]).await;
    let queue = Queue::new("webhook", 8);
    let task = tokio::spawn(webhook::run(url, queue.clone(), Delivery::default()));
    queue.push(notification("VI_1", State::Master, 42, &Notify::default()));
    queue.push(notification("VI_2", State::Master, 43, &Notify::default()));
    for name in ["VI_1", "VI_1", "VI_1", "VI_2"] {
        assert_eq!(next(&mut requests).await.1["name"], name);
    }
    queue.close();
    timeout(LONG, task).await.expect("it ends when it is closed").unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_server_that_does_not_answer_is_asked_again() {
    let (url, mut requests) = server(vec![0, 200]).await;
    let queue = Queue::new("webhook", 8);
    let task = tokio::spawn(webhook::run(url, queue.clone(), Delivery::default()));
    let began = tokio::time::Instant::now();
    queue.push(notification("VI_1", State::Master, 42, &Notify::default()));
    next(&mut requests).await;
    timeout(webhook::REPLY_WITHIN + LONG, requests.recv()).await.expect("a retry").unwrap();
    assert!(began.elapsed() >= webhook::REPLY_WITHIN, "{:?}", began.elapsed());
    queue.close();
    timeout(LONG, task).await.expect("it ends when it is closed").unwrap();
}

#[tokio::test]
async fn an_unresponsive_server_does_not_delay_a_stop() {
    let (url, _told) = server(vec![0, 0]).await;
    let queue = Queue::new("webhook", 8);
    let task = tokio::spawn(webhook::run(url, queue.clone(), Delivery::default()));
    queue.push(notification("VI_1", State::Master, 42, &Notify::default()));
    queue.push(notification("VI_1", State::Stop, 42, &Notify::default()));
    queue.close();
    timeout(Duration::from_secs(3), task).await.expect("it gives up").unwrap();
}

#[tokio::test]
async fn only_http_and_https_urls_are_accepted() {
    for url in ["nonsense", "/path", "ftp://127.0.0.1/x"] {
        let posted = Delivery::default().post(&url.into(), Post::json(String::new()), LONG).await;
        assert!(posted.unwrap_err().to_string().contains("no valid http:// or https:// URL"));
    }
}

#[tokio::test]
async fn a_full_queue_drops_the_oldest_entry() {
    let queue: Arc<Queue<u32>> = Queue::new("number", 3);
    for number in 0..5 {
        queue.push(number);
    }
    queue.close();
    let mut left = Vec::new();
    while let Some(number) = queue.pop().await {
        left.push(number);
    }
    assert_eq!(left, [2, 3, 4]);
}
