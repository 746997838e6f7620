//! `realserver up|down`: configures this machine as a real server, or undoes that.

use std::net::IpAddr;
use std::path::Path;

use anyhow::bail;
use leasehold_daemon::support::out;
use leasehold_dataplane::real::{AppliedChange, Mode, VipSetup, required_changes};
use leasehold_dataplane::realserver::{RealServers, default_routes};

use super::need_root;
use crate::args::{RealServer, RealServerMode, RealServerOptions};

/// The state directory is under `/run`, because it records kernel state that a reboot resets.
const STATE: &str = "/run/leasehold/realserver";

pub(crate) fn realserver(command: &RealServer) -> anyhow::Result<()> {
    match command {
        RealServer::Up { options, mode, gateway } => up(options, *mode, *gateway),
        RealServer::Down { options, .. } => down(options),
    }
}

fn up(
    options: &RealServerOptions,
    mode: RealServerMode,
    gateway: Option<IpAddr>,
) -> anyhow::Result<()> {
    let mode = match mode {
        RealServerMode::Dr => Mode::Dr,
        RealServerMode::Tun => Mode::Tun,
        RealServerMode::Nat => Mode::Nat,
    };
    if gateway.is_some() && mode != Mode::Nat {
        bail!("--gateway needs --mode nat: with dr and tun, replies go directly to the client");
    }
    let of = VipSetup { mode, gateway };
    check(&options.vip)?;
    if options.print {
        let mut changes = options.vip.iter().flat_map(|vip| required_changes(*vip, of));
        return changes.try_for_each(|change| out::data(&change.to_string()));
    }
    change_each(options, |servers, vip| Ok(servers.up(vip, of)?))?;
    if let (Mode::Nat, None, Some(vip)) = (mode, gateway, options.vip.first()) {
        let routes = default_routes(*vip)?;
        let routes = if routes.is_empty() { "none".to_owned() } else { routes };
        out::note(&format!(
            "replies must be routed through the director's own address on this network (current \
             default route: {routes}); --gateway IP sets the route"
        ));
    }
    Ok(())
}

fn down(options: &RealServerOptions) -> anyhow::Result<()> {
    check(&options.vip)?;
    if options.print {
        let servers = RealServers::open(directory(options))?;
        let mut memory = servers.record().clone();
        memory.vips.retain(|vip, _| !options.vip.contains(vip));
        for command in memory.superfluous().iter().flat_map(AppliedChange::undo_commands) {
            out::data(&command)?;
        }
        return Ok(());
    }
    change_each(options, |servers, vip| Ok(servers.down(vip)?))
}

fn directory(options: &RealServerOptions) -> &Path {
    options.state_dir.as_deref().unwrap_or(Path::new(STATE))
}

fn check(vips: &[IpAddr]) -> anyhow::Result<()> {
    for vip in vips {
        let broadcast = matches!(vip, IpAddr::V4(v4) if v4.is_broadcast());
        if vip.is_loopback() || vip.is_multicast() || vip.is_unspecified() || broadcast {
            bail!("{vip} can't be a VIP; use a unicast address that clients can reach");
        }
    }
    Ok(())
}

/// Changes the settings for each VIP, and prints what was done.
fn change_each(
    options: &RealServerOptions,
    change: impl Fn(&mut RealServers, IpAddr) -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<()> {
    need_root("realserver needs root: it changes addresses and settings of this machine")?;
    let (mut servers, mut changes) = (RealServers::open(directory(options))?, Vec::new());
    for vip in &options.vip {
        changes.extend(change(&mut servers, *vip)?);
    }
    if changes.is_empty() {
        return out::data("nothing to do");
    }
    changes.iter().try_for_each(|line| out::data(line))
}
