//! The ways to probe a real server: over the network, by running a program, or by reading a file.

use std::net::SocketAddr;

use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::{Effect, Evidence, ProbeResult};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::health::{LocalCheck, Prober, excuse_program};
use leasehold_model::{Check, FileCheck, TrackFile};

use super::checks::CheckSettings;
use super::{file, misc};
use crate::director::tracking::Numbers;

/// The result of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed(Effect),
    /// The probe failed. The reason is worded to follow the real server's name in a message.
    Failed(String),
    /// Like `Failed`, if the server has answered the virtual server's check with an error.
    ErrorReply(String),
    /// The probe could not run, for this local reason. The real server's health is unknown.
    Unknown(String),
}

impl Outcome {
    pub(super) fn answer(&self) -> ProbeResult {
        match self {
            Self::Passed(effect) => ProbeResult::Passed(*effect),
            Self::Failed(_) => ProbeResult::Failed,
            Self::ErrorReply(_) => ProbeResult::ErrorReply,
            Self::Unknown(_) => ProbeResult::Unknown,
        }
    }
}

pub(super) enum Method {
    Network {
        prober: Box<Prober>,
        is_pool_check: bool,
    },
    Program {
        program: Box<misc::Program>,
        /// For the probe that tells a dead server from a shortage on this host.
        server: Box<(SocketAddr, bool, Sources)>,
    },
    /// The check, and the configuration of its tracked file.
    File(FileCheck, Option<Box<TrackFile>>),
}

impl Method {
    pub(super) fn new(wanted: &CheckSettings, mut real: SocketAddr, sources: &Sources) -> Self {
        let CheckSettings { check, is_pool_check, port, virtualhost, alerts, file, .. } = wanted;
        real.set_port(port.unwrap_or(real.port()));
        match Prober::new(check, real, virtualhost.as_deref()) {
            Ok(prober) => Self::Network {
                prober: Box::new(prober.with_sources(sources)),
                is_pool_check: *is_pool_check,
            },
            Err(LocalCheck::Program(misc_check)) => {
                let alerts = alerts.clone().unwrap_or_default();
                Self::Program {
                    program: Box::new(misc::Program::new(misc_check, check.delay_loop_ms, &alerts)),
                    server: Box::new((real, wanted.has_tcp_port, sources.clone())),
                }
            }
            Err(LocalCheck::File(file_check)) => Self::File(file_check.clone(), file.clone()),
        }
    }

    pub(super) fn has_socket(&self) -> bool {
        matches!(self, Self::Network { .. })
    }

    /// File checks also run whenever the number in a tracked file changes.
    pub(super) fn is_file(&self) -> bool {
        matches!(self, Self::File(..))
    }

    /// What the last probe, which had this outcome, says about the real server's host.
    pub(super) fn evidence(&self, outcome: &Outcome) -> Evidence {
        match (self, outcome) {
            (Self::Network { prober, .. }, _) if prober.has_answered() => Evidence::Answered,
            (_, Outcome::Failed(_) | Outcome::ErrorReply(_)) => Evidence::Silent,
            (_, Outcome::Passed(_) | Outcome::Unknown(_)) => Evidence::None,
        }
    }

    pub(super) async fn probe(&mut self, numbers: &Numbers) -> Outcome {
        match self {
            Self::Network { prober, is_pool_check } => match prober.probe().await {
                Ok(()) => Outcome::Passed(Effect::None),
                Err(error) if *is_pool_check && error.is_error_reply() => {
                    Outcome::ErrorReply(error.to_string())
                }
                Err(error) if error.is_verdict() => Outcome::Failed(error.to_string()),
                Err(error) => Outcome::Unknown(error.to_string()),
            },
            Self::Program { program, server } => {
                let (begun, (real, has_tcp_port, sources)) = (boot_now(), &**server);
                let outcome = Box::pin(program.probe()).await;
                let Outcome::Failed(_) = outcome else { return outcome };
                let excuse = Box::pin(excuse_program(*real, *has_tcp_port, sources, begun)).await;
                excuse.map_or(outcome, |shortage| Outcome::Unknown(shortage.to_string()))
            }
            Self::File(check, file) => {
                let number = numbers.get(&check.track_file).copied();
                match file.as_deref().zip(number) {
                    Some((file, number)) => file::evaluate(check, file, number),
                    None => {
                        Outcome::Unknown(format!("file {} has not been read yet", check.track_file))
                    }
                }
            }
        }
    }
}

/// Disables retries, rise and warmup for file checks, since reading the file again would give the
/// same result.
pub(super) fn normalize(check: &Check) -> Check {
    match check.kind.file() {
        Some(_) => Check { retry: 0, rise: 1, warmup_ms: Some(0), ..check.clone() },
        None => check.clone(),
    }
}
