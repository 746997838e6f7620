//! Validates a change: the document by itself, and then against the cluster.

use leasehold_model::{Config, RefusalCode, Role};
use leasehold_node_config::{Diagnostic, document};
use leasehold_node_core::changes::{migration, plan};
use leasehold_raft::state::{Command, FORMAT, MESSAGE_MAX, State};
use tonic::Status;

use super::ConfigService;
use super::checks::{addresses, backends, firewalld, interfaces, own_real_servers};
use crate::api::errors::{refuse_as, refuse_if};
use crate::api::grpc::maintenance::overrides;
use crate::api::grpc::wait::wait_for_reports;

/// The checks that any node can make, before it forwards an `Apply` to the leader.
pub(super) fn locally(config: &Config, state: &State, allow_empty: bool) -> Result<(), Status> {
    if let Some(error) = first_error(config) {
        return Err(Status::invalid_argument(error));
    }
    require_readable(config, state)?;
    refuse_if(addresses::refuse(config, state))?;
    if config.instances.is_empty() && !allow_empty {
        return Err(Status::invalid_argument(
            "the configuration has no instances, so it would remove every VIP; set allow_empty \
             to confirm",
        ));
    }
    Ok(())
}

/// Refuses a setting that a member can't read. A dry run would not find that, and an older leader
/// could not even parse the request.
fn require_readable(config: &Config, state: &State) -> Result<(), Status> {
    if state.common_format() >= FORMAT {
        return Ok(());
    }
    let config = config.clone().into();
    let command = Command::Apply { config, if_revision: None, note: None };
    refuse_as(RefusalCode::OlderMember, state.unsupported_reason(&command))
}

/// Refuses a change while another waits for confirmation, before any work is spent on it.
pub(super) fn is_confirmed(state: &State) -> Result<(), Status> {
    refuse_if(state.refusal_while_unconfirmed())
}

/// The configuration's first validation error, on one line.
pub(super) fn first_error(config: &Config) -> Option<String> {
    let Diagnostic { message, hint, .. } =
        document::validate(config).into_iter().find(Diagnostic::is_error)?;
    Some(hint.map_or(message.clone(), |hint| format!("{message}; {hint}")))
}

/// Limits a message's length and rejects control characters, since it is shown on terminals.
pub(super) fn message(message: &str) -> Result<(), Status> {
    if message.len() > MESSAGE_MAX {
        return Err(Status::invalid_argument(format!(
            "the message is {} bytes long; the limit is {MESSAGE_MAX}",
            message.len()
        )));
    }
    match message.chars().find(|c| c.is_control() && *c != '\n') {
        Some(c) => Err(Status::invalid_argument(format!(
            "the message contains the control character {}; use only text and line breaks",
            c.escape_unicode()
        ))),
        None => Ok(()),
    }
}

impl ConfigService {
    /// Fails if this cluster cannot serve an otherwise valid configuration.
    pub(super) async fn validate_in_cluster(&self, config: &Config) -> Result<(), Status> {
        let state = self.state();
        require_readable(config, &state)?;
        refuse_if(addresses::refuse(config, &state))?;
        self.validate_by_reports(config).await?;
        refuse_if(addresses::refuse_by_name(config, &state).await)
    }

    /// Runs the checks that need the directors' reports.
    async fn validate_by_reports(&self, config: &Config) -> Result<(), Status> {
        let needs_ipvs = backends::needs_ipvs(config);
        if needs_ipvs || config.instances.values().any(|instance| instance.shared) {
            wait_for_reports(&self.view).await;
        }
        let state = self.state();
        let reports = self.view.governor.reports();
        let report = |node| reports.get(node).map(|report| &report.content);
        if needs_ipvs {
            backends::refuse(config, &state, &reports)?;
        }
        refuse_if(interfaces::refuse_shared(config, &state, report))
    }

    pub(super) fn warnings(&self, config: &Config) -> Vec<String> {
        let state = self.state();
        let directors = state.members.values().filter(|member| member.role == Role::Director);
        let names = directors.map(|member| member.name.clone()).collect();
        let mut warnings: Vec<String> =
            document::check_directors(config, &names).iter().map(ToString::to_string).collect();
        warnings.extend(overrides::ended(config, &state.overrides));
        warnings.extend(plan::hints(&state.config, config));
        let reports = self.view.governor.reports();
        let report = |node| reports.get(node).map(|report| &report.content);
        match migration::condition(&state) {
            Some(found) => warnings.push(format!("{}; {}", found.reason, found.code.remedy())),
            None => warnings.extend(addresses::warn(config, &state, report)),
        }
        warnings.extend(interfaces::warn(config, &state, report));
        warnings.extend(firewalld::warn(config, &state, report));
        warnings.extend(own_real_servers::warn(config, &state, report));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::NodeId;
    use leasehold_raft::state::Member;

    use super::*;
    use crate::api::errors::assert_refusal;

    #[test]
    fn a_message_is_text_of_a_bounded_length() {
        assert!(message("more weight\nfor Monday, über alles").is_ok());
        assert!(message(&"x".repeat(MESSAGE_MAX)).is_ok());
        let why = |text: &str| message(text).unwrap_err().message().to_owned();
        assert_eq!(
            why(&"x".repeat(MESSAGE_MAX + 1)),
            "the message is 1025 bytes long; the limit is 1024"
        );
        let escape =
            "the message contains the control character \\u{1b}; use only text and line breaks";
        assert_eq!(why("\u{1b}[2J"), escape);
        assert!(message("a\rb").is_err());
    }

    #[test]
    fn a_setting_that_a_member_cannot_read_is_refused_before_it_is_forwarded_or_planned() {
        let text = "[[virtual_server]]\naddress = '192.0.2.1:80'\n\
                    check = { type = 'http', last_server_grace_ms = 1 }\n\
                    [[virtual_server.real_server]]\naddress = '10.0.0.8:80'";
        let config = document::parse_toml("", text).0.unwrap();
        let with_format = |format| {
            let member = Member {
                name: "ds1".to_owned(),
                address: String::new(),
                role: Role::Director,
                drained: false,
                votes: true,
                incarnation: 1,
                format,
            };
            let state = State { members: [(NodeId(1), member)].into(), ..State::default() };
            locally(&config, &state, true)
        };
        with_format(13).unwrap();
        let refusal = with_format(12).unwrap_err();
        assert_refusal(&refusal, RefusalCode::OlderMember, "ds1 runs an earlier version");
    }
}
