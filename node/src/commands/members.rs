//! Commands that change the membership or move leases.

use leasehold_daemon::support::out;
use leasehold_proto::control::change_member_request::Change;
use leasehold_proto::control::{
    ChangeMemberRequest, Done, DrainRequest, MoveRequest, PauseRequest, SetQuorumRequest,
    SilenceRequest,
};
use serde_json::json;
use tonic::{Response, Status};

use super::credentials;
use super::explain::by_name_or_vip;
use super::member_address;
use super::show;
use crate::args::{Member, Output, QuorumKind, Silence};
use crate::support::client::{Client, Target};
use crate::support::progress::with_elapsed_time;

pub(crate) fn member(target: &Target, command: &Member) -> anyhow::Result<()> {
    let (node, output, change, doing) = match command {
        Member::List { json } => return show::members(target, *json),
        Member::Address { node, address, output } => {
            let done = member_address::change(target, node, address)?;
            return out::done(&done.message, !done.unchanged, output.json);
        }
        Member::Certificate(new) => return credentials::create_certificate(target, new),
        Member::Promote { node, output } => (node, output, Change::Promote, "promoting"),
        Member::Demote { node, output } => (node, output, Change::Demote, "demoting"),
        Member::Remove { node, output } => (node, output, Change::Remove, "removing"),
    };
    let request =
        ChangeMemberRequest { node: node.clone(), change: change.into(), ..Default::default() };
    request_change(target, &format!("{doing} {node}"), *output, async |mut client| {
        client.change_member(request).await
    })
}

/// Pins `instance` to the director `to`. If `to` is `None`, removes the pin.
pub(crate) fn r#move(
    target: &Target,
    instance: &str,
    to: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let doing = format!("{} {instance}", if to.is_some() { "moving" } else { "unpinning" });
    by_name_or_vip(target, instance, |names| {
        let [name] = names.as_slice() else {
            anyhow::bail!("{instance} is a VIP of {}; name the instance", names.join(" and "));
        };
        let request = MoveRequest {
            instance: name.clone(),
            unpin: to.is_none(),
            to: to.unwrap_or_default().to_owned(),
            ..Default::default()
        };
        // In a pair the call waits for the vote, which takes long with a long ttl.
        request_change(&target.with_long_timeout(), &doing, output, async |mut client| {
            client.r#move(request).await
        })
    })
}

pub(crate) fn drain(
    target: &Target,
    node: Option<String>,
    drain: bool,
    output: Output,
) -> anyhow::Result<()> {
    let node = node.map_or_else(|| own_name(target), Ok)?;
    let doing = format!("{} {node}", if drain { "draining" } else { "undraining" });
    request_change(&target.with_long_timeout(), &doing, output, async |mut client| {
        client.drain(DrainRequest { node, drain }).await
    })
}

fn own_name(target: &Target) -> anyhow::Result<String> {
    target.require_one_member()?;
    Ok(show::fetch(target)?.node.name)
}

/// Begins a pause, or ends it if `seconds` is 0.
pub(crate) fn pause(
    target: &Target,
    seconds: u64,
    message: Option<String>,
    output: Output,
) -> anyhow::Result<()> {
    let request = PauseRequest { seconds, message: message.unwrap_or_default() };
    request_change(target, "asking the leader", output, async |mut client| {
        client.pause(request).await
    })
}

pub(crate) fn quorum(
    target: &Target,
    kind: Option<QuorumKind>,
    output: Output,
) -> anyhow::Result<()> {
    let Some(kind) = kind else {
        let cluster = show::fetch(target)?.cluster;
        let kind = cluster.quorum;
        let is_auto = cluster.quorum_auto;
        if is_auto && !output.json && out::terminal_rows().is_some() {
            return out::data(&format!("{kind}, by the setting auto"));
        }
        return out::data(&if output.json {
            json!({ "quorum": kind, "auto": is_auto }).to_string()
        } else {
            kind
        });
    };
    let automatic = matches!(kind, QuorumKind::Auto);
    let request = SetQuorumRequest { dynamic: matches!(kind, QuorumKind::Dynamic), automatic };
    request_change(target, "asking the leader", output, async |mut client| {
        client.set_quorum(request).await
    })
}

pub(crate) fn silence(target: &Target, args: Silence) -> anyhow::Result<()> {
    let request = SilenceRequest {
        seconds: args.duration.unwrap_or(0),
        message: args.message.unwrap_or_default(),
    };
    request_change(target, "asking the leader", args.output, async |mut client| {
        client.silence(request).await
    })
}

/// Makes a call that changes the cluster, and prints the daemon's confirmation.
pub(crate) fn request_change(
    target: &Target,
    doing: &str,
    output: Output,
    call: impl AsyncFnOnce(Client) -> Result<Response<Done>, Status>,
) -> anyhow::Result<()> {
    let answer = make_change(target, doing, call)?;
    out::done(&answer.message, !answer.unchanged, output.json)
}

pub(crate) fn make_change(
    target: &Target,
    doing: &str,
    call: impl AsyncFnOnce(Client) -> Result<Response<Done>, Status>,
) -> anyhow::Result<Done> {
    target.changing("status").ask(async |client| with_elapsed_time(doing, call(client)).await)
}
