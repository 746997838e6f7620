//! Logs the state on SIGUSR1 and SIGUSR2, the signals at which keepalived dumps its own.

use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::api::grpc::control::ControlService;
use crate::support::log::REQUESTED;

/// The most lines for each list, so that the log's queue drops none.
const LINES_MAX: usize = 1000;

/// Each list in the status document, with the noun and the logged fields of its items.
const LISTS: [(&str, &str, &str); 3] = [
    ("nodes", "member", "role state version address holds"),
    ("instances", "instance", "holder holders state epoch vips priorities pin unserved vrrp"),
    ("virtual_servers", "virtual server", "scheduler quorum real_servers"),
];

pub(crate) async fn on_signal(control: ControlService) {
    let signals = [SignalKind::user_defined1(), SignalKind::user_defined2()].map(signal);
    let [Ok(mut first), Ok(mut second)] = signals else {
        return tracing::warn!("cannot listen for SIGUSR1 and SIGUSR2");
    };
    loop {
        tokio::select! {
            Some(()) = first.recv() => {}
            Some(()) = second.recv() => {}
            else => return,
        }
        let (view, preview) = (&control.view, control.fetch_failover_preview().await);
        let health = view.cluster_health(&view.presence(), preview.as_ref());
        let mut lines = vec![health.headline];
        lines.extend(health.conditions.iter().map(|condition| condition.line()));
        match view.status(preview.as_ref()).and_then(|json| serde_json::from_str(&json)) {
            Ok(status) => lines.extend(describe(&status)),
            Err(error) => lines.push(format!("the rest can't be read: {error}")),
        }
        for line in lines {
            tracing::info!(target: REQUESTED, "state: {}", line.replace(char::is_control, " "));
        }
    }
}

fn describe(status: &Value) -> Vec<String> {
    let cluster = fields(&status["cluster"], "id leader term revision applied quorum");
    let mut lines = vec![format!("cluster {cluster}")];
    for (list, noun, keys) in LISTS {
        let items = status[list].as_array().map(Vec::as_slice).unwrap_or_default();
        let line = |item: &Value| format!("{noun} {} {}", plain(&item["name"]), fields(item, keys));
        lines.extend(items.iter().take(LINES_MAX).map(line));
        if items.len() > LINES_MAX {
            lines.push(format!("and more {noun}s: see `leasehold status --all`"));
        }
    }
    lines
}

fn fields(item: &Value, keys: &str) -> String {
    let present = keys.split(' ').filter(|key| !item[key].is_null());
    present.map(|key| format!("{key}={}", plain(&item[key]))).collect::<Vec<_>>().join(" ")
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
