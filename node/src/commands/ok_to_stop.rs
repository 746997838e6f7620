//! `ok-to-stop`: succeeds only if the quorum and every VIP survive the stop of a member.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use leasehold_daemon::support::out;
use leasehold_node_core::observability::status::Status;
use leasehold_node_core::placement::timers::COPIED_FOR_FAILBACK_WITHIN;
use leasehold_node_core::quorum::ok_to_stop::Objection;
use serde_json::json;

use super::show;
use crate::args::OkToStop;
use crate::support::client::Target;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long an election or a move may delay the answer, without `--wait`.
const SETTLES_WITHIN: Duration = Duration::from_secs(3);

pub(crate) fn ok_to_stop(target: &Target, args: OkToStop) -> anyhow::Result<()> {
    let OkToStop { mut node, wait, timeout, output } = args;
    if node.is_none() {
        target.require_one_member()?;
    }
    let until = Instant::now() + if wait { timeout } else { SETTLES_WITHIN };
    let mut copied_by = None;
    let (objections, warnings) = loop {
        let mut lacks_copy = false;
        let (objections, warnings) = match show::fetch(target) {
            Ok(status) => {
                let node = node.get_or_insert_with(|| status.own_name().to_owned());
                lacks_copy = wait && status.missing_copy(node).is_some();
                (judge(&status, node)?, status.warnings_for_stop(node))
            }
            Err(error) => (vec![Objection::firm(format!("{error:#}"))], Vec::new()),
        };
        let may_end = wait || objections.iter().any(|objection| objection.is_transient);
        let awaits_copy = lacks_copy
            && Instant::now()
                < *copied_by.get_or_insert_with(|| Instant::now() + COPIED_FOR_FAILBACK_WITHIN);
        if (objections.is_empty() && !awaits_copy) || !may_end || Instant::now() >= until {
            break (objections, warnings);
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    let reasons: Vec<_> = objections.into_iter().map(|objection| objection.reason).collect();
    if output.json {
        let ok = reasons.is_empty();
        let answer = json!({ "node": node, "ok": ok, "reasons": reasons, "warnings": warnings });
        out::data(&answer.to_string())?;
    }
    let name = node.as_deref().unwrap_or("this member");
    match reasons.as_slice() {
        [] if output.json => Ok(()),
        [] if !warnings.is_empty() => out::data(&format!(
            "ok to stop {name}, but its successor may not serve:\n{}",
            warnings.join("\n")
        )),
        [] => out::data(&format!("ok to stop {name}: the quorum and every VIP survive")),
        [only] => bail!("do not stop {name}: {only}"),
        [first, rest @ ..] => {
            bail!("do not stop {name}: {first} (--json lists {} more)", rest.len())
        }
    }
}

fn judge(status: &Status, node: &str) -> anyhow::Result<Vec<Objection>> {
    let members = status.member_names();
    ensure!(
        members.contains(&node) || status.uncertainty().is_some(),
        "no member is named {node:?}; the members are {}",
        members.join(", ")
    );
    Ok(status.objections(node))
}
