//! Keeps a move by mere preference from sending clients to a real server that the holder knows to be
//! down. A director that has just started counts every real server as up until its check has failed.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{BootNanos, Config, DownReason, NodeId, RealName, ServerKey};

use super::Director;
use super::board::Board;
use super::decide::{Awaited, Round, Ruling};
use crate::placement::timers::AGREES_WITHIN;

/// The instances of each virtual server that has a failed real server, and that standbys check.
pub(super) type Homes = BTreeMap<ServerKey, Vec<String>>;

impl Round<'_> {
    /// The wait of a move to `rival` that has been due since `due`. `None` once the group may move.
    pub(super) fn wait_for_failed_servers(
        &self,
        index: usize,
        rival: NodeId,
        due: BootNanos,
    ) -> Option<Ruling> {
        let until = due.after(AGREES_WITHIN);
        (self.now < until && self.board.may_use_failed_server(index, rival))
            .then_some(Ruling::WaitUntil(until, Awaited::FailedServers))
    }
}

impl Board<'_> {
    /// Whether the holder reports a failed real server of the group that `rival` does not.
    fn may_use_failed_server(&self, index: usize, rival: NodeId) -> bool {
        let down = |node| Director::find(self.directors, node)?.report?.down.as_ref();
        let Some(known) = self.slots[index].holder.and_then(down) else { return false };
        let found = down(rival);
        let is_missed = |name: &RealName| found.is_none_or(|down| !down.named.contains_key(name));
        let mut failed = known.named.iter().filter(|(_, why)| **why != DownReason::Unproven);
        // A server without a name may belong to any group.
        known.unnamed > found.map_or(0, |down| down.unnamed)
            || failed.any(|(name, _)| is_missed(name) && self.standbys_check(index, name))
    }

    /// Whether the real server belongs to the group, and a standby can find out that it is down.
    fn standbys_check(&self, index: usize, name: &RealName) -> bool {
        let slot = &self.slots[index];
        let homes = self.homes.get_or_init(|| homes(self.directors, slot.config));
        let is_member = |home: &String| slot.members.iter().any(|(member, _)| member == home);
        homes.get(&name.server()).is_some_and(|homes| homes.iter().any(is_member))
    }
}

fn homes(directors: &[Director<'_>], config: &Config) -> Homes {
    let reports = directors.iter().filter_map(|director| director.report?.down.as_ref());
    let keys =
        BTreeSet::from_iter(reports.flat_map(|down| down.named.keys().map(RealName::server)));
    let servers = keys.iter().filter_map(|key| config.virtual_servers.get(key));
    let index = config.vip_index();
    let homes = servers.filter(|server| !server.ha_suspend).map(|server| {
        let instances = index.of_server(server).into_iter().filter_map(|(_, instance)| instance);
        (server.key(), instances.map(str::to_owned).collect())
    });
    homes.collect()
}
