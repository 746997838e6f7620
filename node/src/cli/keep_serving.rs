//! Keeps `apply` from taking a served VIP down by mistake, as with a mistyped interface.

use std::io::IsTerminal;

use anyhow::{bail, ensure};
use leasehold_model::Config;
use leasehold_node_core::plan::{Move, Plan, Subject};
use leasehold_proto::control::ApplyRequest;

use super::client::Target;
use super::config::submit;
use crate::support::out;

/// Makes a dry run first, if `is_required` or on a terminal. If a VIP would go down, refuses or asks.
/// Returns the request to send.
pub(super) fn confirm(
    target: &Target,
    config: &Config,
    request: ApplyRequest,
    is_required: bool,
) -> anyhow::Result<ApplyRequest> {
    let can_ask = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if !is_required && (request.dry_run || !can_ask) {
        return Ok(request);
    }
    let answer = submit(target, config, ApplyRequest { dry_run: true, ..request.clone() })?;
    let plan: Plan = serde_json::from_str(&answer.plan_json)?;
    // Removing an instance is deliberate.
    let is_lost = |moved: &&Move| {
        let stays = moved.subject == Subject::Vip || config.instances.contains_key(&moved.name);
        stays && moved.from.is_some() && moved.to.is_none()
    };
    let lost: Vec<_> = plan.moves.iter().filter(is_lost).collect();
    if let Some(Move { name, why, .. }) = lost.first() {
        let more =
            if lost.len() > 1 { format!(" and {} more", lost.len() - 1) } else { String::new() };
        let what = format!("{name}{more} would go down ({why})");
        ensure!(
            !is_required,
            "{what}; nothing was changed; correct the file, or omit --keep-serving"
        );
        out::note(&format!("{what}\nApply it anyway? [y/N]"));
        let mut reply = String::new();
        std::io::stdin().read_line(&mut reply)?;
        if !["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) {
            bail!("nothing was changed");
        }
    } else if !is_required {
        return Ok(request);
    }
    // The prediction holds only for the revision that it was made for.
    Ok(ApplyRequest { if_revision: Some(answer.revision), ..request })
}
