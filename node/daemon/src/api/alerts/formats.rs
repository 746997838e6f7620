//! Puts a message into the format of each channel.

use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use leasehold_model::HealthVerdict;
use leasehold_node_core::observability::alerts::{Message, PostFormat};
use leasehold_raft::clock::unix_ms;
use serde_json::{Value, json};

use crate::member::delivery::Post;

const KIND: &str = "CLUSTER";

pub(super) fn post(format: PostFormat, message: &Message) -> Post {
    match format {
        PostFormat::Webhook => webhook(message),
        PostFormat::Slack => slack(message),
        PostFormat::Ntfy => ntfy(message),
        PostFormat::Alertmanager => alertmanager(message),
    }
}

pub(super) fn line(message: &Message) -> String {
    format!("{KIND} {:?} {}\n", message.cluster, message.state())
}

pub(super) fn environment(message: &Message) -> Vec<(String, String)> {
    let all = [
        ("KIND", KIND),
        ("STATE", message.state()),
        ("CAUSE", &message.summary),
        ("TEXT", &message.text),
        ("NODE", &message.node),
        ("CLUSTER", &message.cluster),
    ];
    all.map(|(name, value)| (format!("LEASEHOLD_{name}"), value.replace('\0', ""))).into()
}

fn webhook(message: &Message) -> Post {
    let Message { cluster, node, summary, text, is_own_view, unix_ms, .. } = message;
    let body = json!({
        "cluster": cluster, "node": node, "kind": KIND, "state": message.state(),
        "cause": summary, "text": text, "own_view": is_own_view, "unix_ms": unix_ms,
    });
    Post::json(body.to_string())
}

/// See <https://api.slack.com/messaging/webhooks>. Without the escapes, a script's output could
/// mention a whole channel.
fn slack(message: &Message) -> Post {
    let text = format!("*{}*\n{}", message.subject(), message.text);
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    Post::json(json!({ "text": text }).to_string())
}

/// See <https://docs.ntfy.sh/publish/>.
fn ntfy(message: &Message) -> Post {
    let (priority, tag) = match message.verdict {
        Some(HealthVerdict::Down) => ("urgent", "rotating_light"),
        Some(HealthVerdict::Degraded) => ("high", "warning"),
        Some(HealthVerdict::Ok) | None => ("default", "white_check_mark"),
    };
    let mut title = message.subject();
    if !title.is_ascii() {
        title = format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(title));
    }
    let headers =
        vec![("x-title", title), ("x-priority", priority.to_owned()), ("x-tags", tag.to_owned())];
    Post { path: "", headers, body: message.text.clone() }
}

/// See <https://prometheus.io/docs/alerting/latest/alerts_api/>.
fn alertmanager(message: &Message) -> Post {
    let annotations = json!({ "summary": message.subject(), "description": message.text });
    let firing =
        message.firing.iter().map(|labels| json!({ "labels": labels, "annotations": annotations }));
    // Not the message's own time, because a late alert starts when it arrives.
    let now = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms()));
    let resolved = message.resolved.iter().map(
        |labels| json!({ "labels": labels, "annotations": annotations, "endsAt": now.to_string() }),
    );
    Post {
        path: "/api/v2/alerts",
        ..Post::json(Value::from_iter(firing.chain(resolved)).to_string())
    }
}
