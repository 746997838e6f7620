//! Handles `leasehold rs`: an operator's override of a real server, in one virtual server or in all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{
    Config, Override, Overrides, RealName, RealServer, RefusalCode, ServerKey, VirtualServer,
};
use leasehold_node_config::servers;
use leasehold_node_core::changes::plan::{ignored_weight, outage_by_override};
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::control::override_real_server_request::Word;
use leasehold_proto::control::{Done, OverrideRealServerRequest};
use leasehold_raft::network::Transport;
use leasehold_raft::state::{Command, State};
use tonic::Status;

use crate::api::errors::{refuse_as, refuse_if};
use crate::api::grpc::Reply;
use crate::api::grpc::control::{ControlService, done_if};
use crate::api::grpc::forwarding::leader::Leaders;
use crate::api::grpc::forwarding::reply;
use crate::api::grpc::wait::wait_for_reports;
use crate::api::propose::propose_for;

/// `rs enable --wait` may return before the holder has reported that server as up. So a refusal waits
/// this long for the report.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

/// How many virtual servers a message names.
const NAMED_MAX: usize = 4;

impl ControlService {
    pub(crate) async fn set_override(&self, request: OverrideRealServerRequest) -> Reply<Done> {
        // Forward to the leader: this node's copy of the configuration may be stale.
        if let Some(mut leader) = self.view.leader().await? {
            return reply::change(leader.override_real_server(request).await, "status");
        }
        self.commit_override(&request).await
    }

    /// Refuses an override that would take a virtual server down.
    pub(crate) async fn set_override_if_serving(
        &self,
        request: OverrideRealServerRequest,
    ) -> Reply<Done> {
        let leader = self.view.confirmed_leader(Leaders::OnlyDirectors, "see `leasehold status`");
        let forward = async |mut leader: ControlClient<Transport>| {
            reply::change(leader.override_keeping_service(request.clone()).await, "status")
        };
        if let Some(leader) = leader.await? {
            return forward(leader).await;
        }
        wait_for_reports(&self.view).await;
        let change = OverrideChange::of(&request, &self.state())?;
        let is_harmless = |_| self.refuse_outage(&change);
        if let Some(leader) = self.check_as_leader(REPORTED_WITHIN, is_harmless).await? {
            return forward(leader).await;
        }
        // Without the lock, two calls could each rely on the real server that the other drains.
        let exclusive = self.config.writers.write().await;
        let change = OverrideChange::of(&request, &self.state())?;
        let is_harmless = |_| self.refuse_outage(&change);
        if let Some(leader) = self.check_as_leader(Duration::ZERO, is_harmless).await? {
            drop(exclusive);
            return forward(leader).await;
        }
        self.commit_override(&request).await
    }

    fn refuse_outage(&self, change: &OverrideChange) -> Result<(), Status> {
        let state = self.state();
        let outages = change.by_virtual_server().into_iter().filter_map(|(key, addresses)| {
            let server = state.config.virtual_servers.get(&key)?;
            let is_failed = self.failed_on_holders(&state, server);
            let change = (server, &addresses[..], change.word);
            outage_by_override(&state.config, &state.overrides, change, is_failed)
        });
        refuse_as(RefusalCode::Outage, some_of(outages, "; "))
    }

    /// Tells which real servers of `server` fail their checks on a holder. The leader's own results
    /// stand in for a report that is missing or incomplete.
    fn failed_on_holders(
        &self,
        state: &State,
        server: &VirtualServer,
    ) -> impl Fn(&RealServer) -> bool {
        let index = state.config.vip_index();
        let reports = self.view.governor.reports();
        let homes = index.of_server(server).into_iter().filter_map(|(_, instance)| instance);
        let homes = BTreeSet::from_iter(homes);
        let leases = state.instances().filter(|(instance, ..)| homes.contains(instance));
        let lists: Vec<_> =
            leases.map(|(.., lease)| reports.get(lease.holder?)?.content.down.clone()).collect();
        let health = self.view.health.borrow().clone();
        move |real| {
            lists.iter().any(|list| match list {
                Some(down) if down.named.contains_key(&RealName::new(server, real.address)) => true,
                Some(down) if down.unnamed == 0 => false,
                Some(_) | None => !health.is_up(server, real),
            })
        }
    }

    async fn commit_override(&self, request: &OverrideRealServerRequest) -> Reply<Done> {
        let before = self.state();
        let change = OverrideChange::of(request, &before)?;
        propose_for(&self.raft, &request.author, change.command(&request.author)).await?;
        Ok(done_if(self.state().overrides != before.overrides, change.describe(&before)))
    }
}

/// The real servers that a request names: by `hosts`, or else by the other two.
pub(super) fn find_named(
    config: &Config,
    hosts: &[String],
    (virtual_server, real_server): (&str, &str),
) -> Result<BTreeSet<RealName>, Status> {
    let found = match hosts {
        [] => servers::find(config, virtual_server, real_server).map(|name| [name].into()),
        _ if virtual_server.is_empty() && real_server.is_empty() => {
            servers::find_all(config, hosts)
        }
        _ => {
            return Err(Status::invalid_argument(
                "set either hosts, or a virtual and a real server",
            ));
        }
    };
    found.map_err(|why| Status::not_found(why.to_string()))
}

/// One override for one or more real servers. `None` removes theirs.
#[derive(Debug)]
struct OverrideChange {
    names: BTreeSet<RealName>,
    word: Option<Override>,
}

impl OverrideChange {
    fn of(request: &OverrideRealServerRequest, state: &State) -> Result<Self, Status> {
        let word = match request.word() {
            Word::Enable => None,
            Word::Drain => Some(Override::Drain),
            Word::Reset => Some(Override::Reset),
            Word::Disable => Some(Override::Disable),
            Word::Weight => {
                Some(Override::Weight(u16::try_from(request.weight).map_err(|_| {
                    let why = format!("weight {} is out of range: 0 to 65535", request.weight);
                    Status::invalid_argument(why)
                })?))
            }
            Word::Unspecified => {
                return Err(Status::invalid_argument(
                    "no action given; specify enable, drain, disable or weight",
                ));
            }
        };
        let named = (&*request.virtual_server, &*request.real_server);
        let names = find_named(&state.config, &request.hosts, named)?;
        // Someone may have enabled the server during the wait.
        let is_drained = |name: &RealName| {
            matches!(state.overrides.get(name), Some(Override::Drain | Override::Reset))
        };
        let undrained =
            names.iter().find(|name| word == Some(Override::Reset) && !is_drained(name));
        refuse_if(undrained.map(|name| {
            format!("{name} is not drained, so nothing was reset; see `leasehold rs list`")
        }))?;
        Ok(Self { names, word })
    }

    /// Each part has the author, because each makes an event of its own.
    fn command(&self, author: &str) -> Command {
        let of = |name: &RealName| Command::Override { real_server: name.clone(), word: self.word };
        match self.only_name() {
            Some(name) => of(name),
            None => Command::Transaction(
                self.names.iter().map(|name| of(name).with_author(author)).collect(),
            ),
        }
    }

    fn only_name(&self) -> Option<&RealName> {
        if self.names.len() == 1 { self.names.first() } else { None }
    }

    fn by_virtual_server(&self) -> BTreeMap<ServerKey, Vec<SocketAddr>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        self.names.iter().for_each(|name| all.entry(name.server()).or_default().push(name.address));
        all
    }

    /// The message for the operator. `state` is from before the change.
    fn describe(&self, state: &State) -> String {
        let subject = match self.only_name() {
            Some(name) => name.to_string(),
            None => {
                let names = some_of(self.names.iter().map(ToString::to_string), ", ");
                format!("each of {} real servers ({})", self.names.len(), names.unwrap_or_default())
            }
        };
        let before = self.names.iter().find_map(|name| state.overrides.get(name));
        let mut message = match (self.word, before) {
            (Some(Override::Drain), _) => format!("{subject} takes no new connections"),
            (Some(Override::Reset), _) => format!("{subject} has its open connections reset"),
            (Some(Override::Disable), _) => format!("{subject} is disabled"),
            (Some(Override::Weight(weight)), _) => format!("{subject} has weight {weight}"),
            (None, Some(before)) => format!(
                "{subject} follows the configuration and its health checks again; the override \
                 ({before}) is removed"
            ),
            (None, None) => format!(
                "{subject} has no override; it follows the configuration and its health checks"
            ),
        };
        if let Some(replaced) = some_of(self.replaced(&state.overrides), ", ") {
            message += &format!("; warning: this replaces {replaced}");
        }
        let keys = self.by_virtual_server().into_keys();
        let servers = Vec::from_iter(keys.filter_map(|key| state.config.virtual_servers.get(&key)));
        let closed = servers.iter().filter(|server| self.closes(server, &state.overrides));
        if let Some(closed) = some_of(closed.map(|server| server.name()), ", ") {
            let closed = if servers.len() == 1 { "this virtual server" } else { &closed };
            message += &format!("; no real server of {closed} takes new connections now");
        }
        if let Some(Override::Weight(1..)) = self.word
            && let Some(server) = servers.iter().find(|server| server.lb_algo.ignores_weights())
        {
            message += &format!("; warning: {}", ignored_weight(server));
        }
        message
    }

    /// The overrides of another kind that this sets aside. An operator who names a whole server may not
    /// know of them.
    fn replaced<'a>(&'a self, before: &'a Overrides) -> impl Iterator<Item = String> {
        let is_drain = |word| matches!(word, Override::Drain | Override::Reset);
        let word = if self.only_name().is_some() { None } else { self.word };
        self.names.iter().filter_map(move |name| {
            let new = word?;
            let old = *before.get(name)?;
            let is_alike = old == new || (is_drain(old) && is_drain(new));
            (!is_alike).then(|| format!("the override ({old}) of {name}"))
        })
    }

    /// Whether this sets an override after which no real server of `server` takes new connections.
    fn closes(&self, server: &VirtualServer, before: &Overrides) -> bool {
        let is_out = |real: &RealServer| {
            let name = RealName::new(server, real.address);
            let is_named = self.names.contains(&name);
            real.is_out_of_service(if is_named { self.word.as_ref() } else { before.get(&name) })
        };
        self.word.is_some() && server.real_servers.iter().all(is_out)
    }
}

/// The first few `items` and the number of the others. `None` if there are none.
fn some_of(mut items: impl Iterator<Item = String>, separator: &str) -> Option<String> {
    let mut named = Vec::from_iter(items.by_ref().take(NAMED_MAX));
    let more = items.count();
    named.extend((more > 0).then(|| format!("and {more} more")));
    (!named.is_empty()).then(|| named.join(separator))
}

/// Returns a warning for each overridden real server that `config` removes, since the override ends
/// too.
pub(crate) fn ended(config: &Config, overrides: &Overrides) -> Vec<String> {
    let ended = overrides.iter().filter(|(name, _)| config.real_server(name).is_none());
    ended.map(|(name, word)| format!("{name} is removed, so its override ({word}) ends")).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_model::{Protocol, Service};

    use super::*;

    fn state() -> State {
        let at = |text: &str| text.parse().unwrap();
        let service = Service::Address(at("192.168.1.100:80"));
        let mut server = VirtualServer::new(service, Protocol::Tcp);
        server.real_servers =
            ["10.0.0.8:80", "10.0.0.9:80"].map(|real| RealServer::new(at(real))).into();
        let config = Arc::new(Config { virtual_servers: vec![server].into(), ..Config::default() });
        State { config, ..State::default() }
    }

    fn ask(
        state: &State,
        real: &str,
        word: Word,
        weight: u32,
    ) -> Result<(Command, String), Status> {
        let request = OverrideRealServerRequest {
            virtual_server: "192.168.1.100:80".to_owned(),
            real_server: real.to_owned(),
            word: word.into(),
            weight,
            ..OverrideRealServerRequest::default()
        };
        let change = OverrideChange::of(&request, state)?;
        Ok((change.command("ann"), change.describe(state)))
    }

    #[test]
    fn draining_the_last_active_real_server_warns() {
        let mut state = state();
        let (command, message) = ask(&state, "10.0.0.8:80", Word::Weight, 0).unwrap();
        assert_eq!(message, "10.0.0.8:80 of 192.168.1.100:80 has weight 0");
        let Command::Override { real_server, word: Some(word) } = command else { panic!() };
        Arc::make_mut(&mut state.overrides).insert(real_server, word);
        for word in [Word::Drain, Word::Disable] {
            let (_, message) = ask(&state, "10.0.0.9:80", word, 0).unwrap();
            assert!(
                message
                    .ends_with("no real server of this virtual server takes new connections now"),
                "{message}"
            );
        }
        let (_, message) = ask(&state, "10.0.0.9:80", Word::Weight, 1).unwrap();
        assert_eq!(message, "10.0.0.9:80 of 192.168.1.100:80 has weight 1");
        let (_, message) = ask(&state, "10.0.0.8:80", Word::Enable, 0).unwrap();
        assert!(message.ends_with("the override (weight 0) is removed"), "{message}");
    }

    #[test]
    fn removing_a_real_server_warns_that_its_override_ends() {
        let mut state = state();
        let (command, _) = ask(&state, "10.0.0.8:80", Word::Weight, 5).unwrap();
        let Command::Override { real_server, word: Some(word) } = command else { panic!() };
        Arc::make_mut(&mut state.overrides).insert(real_server, word);
        assert!(ended(&state.config, &state.overrides).is_empty());
        let warnings = ended(&Config::default(), &state.overrides);
        let line = "10.0.0.8:80 of 192.168.1.100:80 is removed, so its override (weight 5) ends";
        assert_eq!(warnings, [line]);
    }

    #[test]
    fn only_a_drained_server_is_reset() {
        let mut state = state();
        let why = ask(&state, "10.0.0.8:80", Word::Reset, 0).unwrap_err();
        assert!(why.message().contains("is not drained, so nothing was reset"), "{why}");
        let (command, _) = ask(&state, "10.0.0.8:80", Word::Drain, 0).unwrap();
        let Command::Override { real_server, word: Some(word) } = command else { panic!() };
        Arc::make_mut(&mut state.overrides).insert(real_server, word);
        assert_eq!(ask(&state, "10.0.0.8:80", Word::Reset, 0).unwrap().0.format(), 13);
    }

    #[test]
    fn invalid_overrides_are_refused() {
        let state = state();
        let why =
            |real, word, weight| ask(&state, real, word, weight).unwrap_err().message().to_owned();
        let range = why("10.0.0.8:80", Word::Weight, 65_536);
        assert_eq!(range, "weight 65536 is out of range: 0 to 65535");
        let none = why("10.0.0.8:80", Word::Unspecified, 0);
        assert_eq!(none, "no action given; specify enable, drain, disable or weight");
        let nearest = why("10.0.0.7:80", Word::Drain, 0);
        assert!(nearest.contains("the closest match is 10.0.0."), "{nearest}");
    }
}
