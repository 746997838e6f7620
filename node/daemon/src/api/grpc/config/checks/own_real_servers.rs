//! Tells the operator which real servers get NAT in place of DR or TUN, because they are directors.

use leasehold_model::{Config, MemberReport, NodeId};
use leasehold_raft::state::State;

const WITH_NAT: &str =
    "it is reached by source NAT, so it sees the holder's address in place of the client's";

pub(crate) fn warn<'a>(
    config: &Config,
    state: &State,
    report: impl Fn(NodeId) -> Option<&'a MemberReport>,
) -> Vec<String> {
    let members = state.members.iter().filter(|_| state.has_several_directors());
    let warnings = members.filter_map(|(&node, member)| {
        let (_, real) = *config.replying_from_vip(&report(node)?.own_addresses).first()?;
        let address = real.address;
        let name = &member.name;
        Some(format!(
            "real server {address} is the director {name}, and only the holder may send from a \
             VIP; {WITH_NAT}"
        ))
    });
    warnings.collect()
}
