//! The requests of the driver, against a server that follows a script.

use std::sync::Arc;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use super::*;
use crate::member::arbiter::on_runtime::OnRuntime;

const SPARE: NodeId = NodeId::spare(7);
const NODE: NodeId = NodeId(1);

/// A part of the expected request, and the reply's status and body.
type Step = (&'static str, u16, &'static str);

const HANG_UP: u16 = 0;
const OPEN: Step = ("if-none-match: *", 200, "");
const STILL_OPEN: Step = ("GET /b/8000000000000007", 200, "open\n");

/// The server has one connection at a time, so the driver must keep it.
async fn bucket(steps: Vec<Step>) -> (Bucket, TempDir) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/b/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        for (expected, status, body) in steps {
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut request).await.unwrap(), 0);
            }
            if request.starts_with("PUT") {
                stream.read_line(&mut request).await.unwrap();
            }
            assert!(request.contains(expected), "{request}");
            if status == HANG_UP {
                drop(stream);
                stream = BufReader::new(listener.accept().await.unwrap().0);
                continue;
            }
            let head =
                format!("HTTP/1.1 {status} X\r\netag: \"e\"\r\ncontent-length: {}", body.len());
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let key = "[default]\naws_access_key_id = a\naws_secret_access_key = b";
    std::fs::write(directory.path().join("key"), key).unwrap();
    let setting =
        S3Setting { url, credentials_file: "key".to_owned(), region: None, ca_file: None };
    (Bucket::new(&setting, directory.path(), Sources::default()), directory)
}

#[tokio::test]
async fn a_claim_outlasts_a_conflict_and_keeps_the_form_of_the_etag_that_has_worked() {
    let quoted = |status| ("if-match: \"e\"", status, "");
    let bare = |status| ("if-match: e", status, "");
    let mut steps = vec![OPEN, quoted(409), STILL_OPEN, quoted(412), STILL_OPEN, bare(200)];
    steps.extend([bare(412), STILL_OPEN, bare(412), ("GET", 200, "won 1")]);
    let (bucket, _directory) = bucket(steps).await;
    bucket.open(SPARE).await.unwrap();
    for node in [NODE, NodeId(2)] {
        assert_eq!(bucket.claim(SPARE, node).await, Ok(Record::WonBy(NODE)));
    }
}

#[tokio::test]
async fn a_lost_reply_repeats_a_claim_but_never_an_open() {
    let lost = ("PUT", HANG_UP, "");
    let steps = vec![STILL_OPEN, lost, STILL_OPEN, lost, ("won 1", 412, ""), ("GET", 200, "won 1")];
    let (bucket, _directory) = bucket(steps).await;
    bucket.read(SPARE).await.unwrap();
    bucket.open(SPARE).await.unwrap_err();
    let driver = Arc::new(bucket);
    let arbiter = OnRuntime { driver, runtime: Handle::current(), reads_before_claim: true };
    assert_eq!(arbiter.claim(SPARE, NODE).await, Ok(Record::WonBy(NODE)));
}

#[tokio::test]
async fn only_no_such_key_is_a_missing_record() {
    let steps = vec![
        ("GET", 404, "<Error><Code>NoSuchKey</Code></Error>"),
        ("GET", 404, "<Error><Code>NoSuchBucket</Code></Error>"),
        ("GET", 403, "<Error><Code>AccessDenied</Code><Message>SECRET</Message></Error>"),
        ("GET", 404, "SECRET"),
        ("GET", 200, "SECRET"),
    ];
    let (bucket, _directory) = bucket(steps).await;
    assert_eq!(bucket.claim(SPARE, NODE).await, Ok(Record::Missing));
    for words in ["NoSuchBucket", "s3:ListBucket", "HTTP 404", "not a record"] {
        let error = bucket.read(SPARE).await.unwrap_err();
        assert!(error.contains(words) && !error.contains("SECRET"), "{error}");
    }
}

#[tokio::test]
async fn a_busy_store_decides_no_claim_and_gets_no_open_twice() {
    let busy = ("PUT", 429, "");
    let mut steps = vec![busy, ("GET", 503, ""), STILL_OPEN];
    steps.extend([busy, ("PUT", 412, ""), ("GET", 200, "won 2")]);
    let (bucket, _directory) = bucket(steps).await;
    assert!(bucket.open(SPARE).await.unwrap_err().contains("429"));
    assert_eq!(bucket.claim(SPARE, NODE).await, Ok(Record::WonBy(NodeId(2))));
}
