//! Logs the state on SIGUSR1 and SIGUSR2, the signals at which keepalived dumps its own.

use leasehold_node_core::observability::status::Status;
use tokio::signal::unix::{SignalKind, signal};

use super::view::View;
use super::virtual_servers::Scope;
use crate::support::log::REQUESTED;
use crate::support::status::decode;

/// The most lines for each list, so that the log's queue drops none.
const LINES_MAX: usize = 1000;

/// These fields of an item in the status, as `key=value`.
macro_rules! fields {
    ($item:expr, $($key:ident)*) => {
        join(&[$((stringify!($key), serde_json::to_string(&$item.$key).ok())),*])
    };
}

pub(crate) async fn on_signal(view: View) {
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
        let preview = view.fetch_failover_preview().await;
        let health = view.cluster_health(&view.presence(), preview.as_ref());
        let mut lines = vec![health.headline];
        lines.extend(health.conditions.iter().map(|condition| condition.line()));
        let status = view.status(preview.as_ref(), &view.last_results().await, Scope::Own);
        match status.map_err(Into::into).and_then(|json| decode(&json)) {
            Ok(status) => lines.extend(describe(&status)),
            Err(error) => lines.push(format!("the rest can't be read: {error:#}")),
        }
        for line in lines {
            tracing::info!(target: REQUESTED, "state: {}", line.replace(char::is_control, " "));
        }
    }
}

fn describe(status: &Status) -> Vec<String> {
    let cluster = fields!(status.cluster, id leader term revision applied quorum);
    let mut lines = vec![format!("cluster {cluster}")];
    let mut add = |noun: &str, items: &mut dyn Iterator<Item = (&String, String)>| {
        lines.extend(items.take(LINES_MAX).map(|(name, fields)| format!("{noun} {name} {fields}")));
        if items.next().is_some() {
            lines.push(format!("and more {noun}s: see `leasehold status --all`"));
        }
    };
    let mut members = status
        .nodes
        .iter()
        .map(|member| (&member.name, fields!(member, role state version address holds)));
    add("member", &mut members);
    let mut instances = status.instances.iter().map(|item| {
        (&item.name, fields!(item, holder holders state epoch vips priorities pin unserved vrrp))
    });
    add("instance", &mut instances);
    let mut servers = status
        .virtual_servers
        .iter()
        .map(|server| (&server.name, fields!(server, scheduler quorum real_servers)));
    add("virtual server", &mut servers);
    lines
}

/// Takes keys with their values as JSON. Leaves out nulls, and the quotes of strings.
fn join(fields: &[(&str, Option<String>)]) -> String {
    let present = fields.iter().filter_map(|(key, json)| {
        let json = json.as_ref().filter(|json| *json != "null")?;
        Some(format!("{key}={}", serde_json::from_str::<String>(json).as_ref().unwrap_or(json)))
    });
    present.collect::<Vec<_>>().join(" ")
}
