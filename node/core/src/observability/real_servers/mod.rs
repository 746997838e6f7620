//! Finds the real servers that are up for some directors and down for others.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use leasehold_model::{Config, Down, RealName, RealServer, ServerKey};
use leasehold_raft_core::state::State;
use serde::Serialize;

use crate::lease::report::check_cycle;

/// Whether an operator has taken the real server out of service, or has yet to put it in.
#[must_use]
pub fn is_expected_down(state: &State, name: &RealName) -> bool {
    let real = state.config.real_server(name).map(|(_, real)| real);
    is_unused(state, &state.unfinished.new_servers, name, real)
}

/// [`is_expected_down`], if the virtual servers in `new` have never had clients.
pub(crate) fn is_unused(
    state: &State,
    new: &BTreeSet<ServerKey>,
    name: &RealName,
    real: Option<&RealServer>,
) -> bool {
    new.contains(&name.server())
        || real.is_some_and(|real| real.is_out_of_service(state.overrides.get(name)))
}

/// A director and its report of failed real servers.
#[derive(Clone, Debug)]
pub struct DirectorReport<'a> {
    pub name: &'a str,
    /// `None` if the director has not reported.
    pub down: Option<Down>,
}

/// The health of one real server according to one director.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RealServerHealth<'a> {
    Up,
    Down(&'a str),
    /// The director has not reported, or its list of failed servers is truncated.
    Unknown,
}

#[must_use]
pub fn health_of<'a>(down: Option<&'a Down>, name: &RealName) -> RealServerHealth<'a> {
    match down {
        None => RealServerHealth::Unknown,
        Some(down) => match down.named.get(name) {
            Some(why) => RealServerHealth::Down(why.text()),
            None if down.unnamed > 0 => RealServerHealth::Unknown,
            None => RealServerHealth::Up,
        },
    }
}

/// A real server that some directors see up and some down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Disagreement {
    pub virtual_server: String,
    pub real_server: String,
    pub down_for: Vec<DownReport>,
    pub up_for: Vec<String>,
    /// The directors check at different times, so they may disagree for this long without a fault.
    #[serde(skip)]
    pub out_of_step_for: Duration,
}

/// A director whose checks find the real server down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DownReport {
    pub director: String,
    pub holds: bool,
    pub why: String,
}

/// The disagreements in the instances that `served` accepts, sorted by real server. `holder` is the
/// director that holds those instances.
#[must_use]
pub fn disagreements(
    config: &Config,
    reports: &[DirectorReport<'_>],
    holder: Option<&str>,
    served: impl Fn(&str) -> bool,
) -> Vec<Disagreement> {
    let homes = config.vip_index();
    let down = reports.iter().filter_map(|report| report.down.as_ref());
    let disputed: BTreeSet<&RealName> = down.flat_map(|down| down.named.keys()).collect();
    let never_served: Vec<_> = reports.iter().map(|own| config.never_served_by(own.name)).collect();
    let disagreement = |name: &&RealName| {
        let (server, _) = config.real_server(name)?;
        // With `ha_suspend` only the holder runs checks, so there is nothing to compare.
        let here = homes.of_server(server).iter().any(|(_, home)| home.is_some_and(&served));
        if server.ha_suspend || !here {
            return None;
        }
        let mut down_for = Vec::new();
        let mut up_for = Vec::new();
        let all = reports.iter().zip(&never_served);
        for (report, _) in all.filter(|(_, never)| !never.contains(&server.key())) {
            match health_of(report.down.as_ref(), name) {
                RealServerHealth::Up
                    if report.down.as_ref().is_some_and(|own| own.is_incomplete) => {}
                RealServerHealth::Up => up_for.push(report.name.to_owned()),
                RealServerHealth::Down(why) => down_for.push(DownReport {
                    director: report.name.to_owned(),
                    holds: holder == Some(report.name),
                    why: why.to_owned(),
                }),
                RealServerHealth::Unknown => {}
            }
        }
        let virtual_server = name.virtual_server();
        let real_server = name.address.to_string();
        let found = Disagreement {
            virtual_server,
            real_server,
            down_for,
            up_for,
            out_of_step_for: check_cycle(server),
        };
        (!found.up_for.is_empty() && !found.down_for.is_empty()).then_some(found)
    };
    disputed.iter().filter_map(disagreement).collect()
}

/// The maximum number of disagreements that `explain` prints. Without a limit, the output would
/// fill the screen when one director is cut off from all real servers.
const LINES_MAX: usize = 10;

/// The text for `explain`: one line per disagreement up to a limit, then the number of the rest.
#[must_use]
pub fn text(disagreements: &[Disagreement]) -> String {
    let mut text = String::new();
    for disagreement in disagreements.iter().take(LINES_MAX) {
        text += &format!("  {}: {disagreement}\n", disagreement.virtual_server);
    }
    if let Some(more) = disagreements.len().checked_sub(LINES_MAX).filter(|more| *more > 0) {
        text +=
            &format!("  and {more} more on which the directors disagree; --json lists them all\n");
    }
    text
}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let down: Vec<String> = self.down_for.iter().map(DownReport::to_string).collect();
        let from: Vec<String> =
            self.down_for.iter().map(|report| report.director.clone()).collect();
        write!(
            f,
            "real server {} is down for {} and up for {}; their checks may only be out of step, but \
             if this lasts over {} s, check the path from {}",
            self.real_server,
            join_names(&down),
            join_names(&self.up_for),
            self.out_of_step_for.as_secs(),
            join_names(&from)
        )?;
        match self.down_for.first() {
            Some(first) => write!(f, " ({}: {})", first.director, first.why),
            None => Ok(()),
        }
    }
}

impl fmt::Display for DownReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.director)?;
        if self.holds { f.write_str(" (holder)") } else { Ok(()) }
    }
}

/// Joins names as "a", "a and b" or "a, b and c".
fn join_names(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [only] => only.clone(),
        [all @ .., last] => format!("{} and {last}", all.join(", ")),
    }
}
