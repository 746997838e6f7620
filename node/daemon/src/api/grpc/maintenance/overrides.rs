//! Handles `leasehold rs`: an operator's override of one real server.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_model::{
    Config, Override, Overrides, RealName, RealServer, RefusalCode, VirtualServer,
};
use leasehold_node_config::servers;
use leasehold_node_core::changes::plan::{ignored_weight, outage_by_override};
use leasehold_proto::control::override_real_server_request::Word;
use leasehold_proto::control::{Done, OverrideRealServerRequest};
use leasehold_raft::state::{Command, State};
use tonic::Status;

use crate::api::errors::refuse_as;
use crate::api::grpc::Reply;
use crate::api::grpc::control::{ControlService, done_if};
use crate::api::grpc::forwarding::leader::Leaders;
use crate::api::grpc::forwarding::reply;
use crate::api::grpc::wait::wait_for_reports;
use crate::api::propose::propose_for;

/// `rs enable --wait` may return before the holder has reported that server as up. So a refusal waits
/// this long for the report.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

impl ControlService {
    pub(crate) async fn set_override(&self, request: OverrideRealServerRequest) -> Reply<Done> {
        // Forward to the leader: this node's copy of the configuration may be stale.
        if let Some(mut leader) = self.view.leader().await? {
            return reply::change(leader.override_real_server(request).await, "status");
        }
        let (command, message) = to_command(&request, &self.state())?;
        self.commit_override(&request.author, command, message).await
    }

    /// Refuses an override that would take its virtual server down.
    pub(crate) async fn set_override_if_serving(
        &self,
        request: OverrideRealServerRequest,
    ) -> Reply<Done> {
        let leader = self.view.confirmed_leader(Leaders::OnlyDirectors, "see `leasehold status`");
        if let Some(mut leader) = leader.await? {
            return reply::change(leader.override_keeping_service(request).await, "status");
        }
        wait_for_reports(&self.view).await;
        let (command, _) = to_command(&request, &self.state())?;
        let is_reported =
            |waited| if waited < REPORTED_WITHIN { self.refuse_outage(&command) } else { Ok(()) };
        if let Some(mut leader) = self.check_as_leader(is_reported).await? {
            return reply::change(leader.override_keeping_service(request).await, "status");
        }
        // Without the lock, two calls could each rely on the real server that the other drains.
        let _exclusive = self.config.writers.write().await;
        let (command, message) = to_command(&request, &self.state())?;
        self.refuse_outage(&command)?;
        self.commit_override(&request.author, command, message).await
    }

    fn refuse_outage(&self, command: &Command) -> Result<(), Status> {
        let Command::Override { real_server, word } = command else { return Ok(()) };
        let state = self.state();
        let is_failed = self.failed_on_holders(&state, real_server);
        let outage =
            outage_by_override(&state.config, &state.overrides, (real_server, *word), is_failed);
        refuse_as(RefusalCode::Outage, outage)
    }

    /// Tells which real servers in the pool of `name` fail their checks on a holder. The leader's
    /// own results stand in for a report that is missing or incomplete.
    fn failed_on_holders(
        &self,
        state: &State,
        name: &RealName,
    ) -> impl Fn(&VirtualServer, &RealServer) -> bool {
        let index = state.config.vip_index();
        let reports = self.view.governor.reports();
        let server = state.config.virtual_servers.get(&name.server());
        let homes = server.into_iter().flat_map(|server| index.of_server(server));
        let homes: BTreeSet<_> = homes.filter_map(|(_, instance)| instance).collect();
        let leases = state.instances().filter(|(instance, ..)| homes.contains(instance));
        let lists: Vec<_> =
            leases.map(|(.., lease)| reports.get(lease.holder?)?.content.down.clone()).collect();
        let health = self.view.health.borrow().clone();
        move |server, real| {
            lists.iter().any(|list| match list {
                Some(down) if down.named.contains_key(&RealName::new(server, real.address)) => true,
                Some(down) if down.unnamed == 0 => false,
                Some(_) | None => !health.is_up(server, real),
            })
        }
    }

    async fn commit_override(
        &self,
        author: &str,
        command: Command,
        message: String,
    ) -> Reply<Done> {
        let before = self.state().overrides.clone();
        propose_for(&self.raft, author, command).await?;
        Ok(done_if(self.state().overrides != before, message))
    }
}

/// The command to propose, and the message to show once it is committed.
fn to_command(
    request: &OverrideRealServerRequest,
    state: &State,
) -> Result<(Command, String), Status> {
    let word = match request.word() {
        Word::Enable => None,
        Word::Drain => Some(Override::Drain),
        Word::Disable => Some(Override::Disable),
        Word::Weight => Some(Override::Weight(u16::try_from(request.weight).map_err(|_| {
            let why = format!("weight {} is out of range: 0 to 65535", request.weight);
            Status::invalid_argument(why)
        })?)),
        Word::Unspecified => {
            return Err(Status::invalid_argument(
                "no action given; specify enable, drain, disable or weight",
            ));
        }
    };
    let found = servers::find(&state.config, &request.virtual_server, &request.real_server);
    let real_server = found.map_err(|why| Status::not_found(why.to_string()))?;
    let mut overrides = (*state.overrides).clone();
    let before = match word {
        Some(word) => overrides.insert(real_server.clone(), word),
        None => overrides.remove(&real_server),
    };
    let mut message = match (word, before) {
        (Some(Override::Drain), _) => format!("{real_server} takes no new connections"),
        (Some(Override::Disable), _) => format!("{real_server} is disabled"),
        (Some(Override::Weight(weight)), _) => format!("{real_server} has weight {weight}"),
        (None, Some(before)) => {
            format!(
                "{real_server} follows the configuration and its health checks again; the \
                 override ({before}) is removed"
            )
        }
        (None, None) => format!(
            "{real_server} has no override; it follows the configuration and its health checks"
        ),
    };
    if word.is_some() && !any_accepts_connections(&state.config, &overrides, &real_server) {
        message += "; no real server of this virtual server takes new connections now";
    }
    let server = state.config.virtual_servers.get(&real_server.server());
    if let (Some(server), Some(Override::Weight(1..))) = (server, word)
        && server.lb_algo.ignores_weights()
    {
        message += &format!("; warning: {}", ignored_weight(server));
    }
    Ok((Command::Override { real_server, word }, message))
}

/// Returns a warning for each overridden real server that `config` removes, since the override ends
/// too.
pub(crate) fn ended(config: &Config, overrides: &Overrides) -> Vec<String> {
    let ended = overrides.iter().filter(|(name, _)| config.real_server(name).is_none());
    ended.map(|(name, word)| format!("{name} is removed, so its override ({word}) ends")).collect()
}

/// Whether the virtual server of the real server `name` still has a real server that accepts new
/// connections.
fn any_accepts_connections(config: &Config, overrides: &Overrides, name: &RealName) -> bool {
    let Some((server, _)) = config.real_server(name) else { return false };
    let overridden = |real: &RealServer| overrides.get(&RealName::new(server, real.address));
    server.real_servers.iter().any(|real| !real.is_out_of_service(overridden(real)))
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
            author: String::new(),
        };
        to_command(&request, state)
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
