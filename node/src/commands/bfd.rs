//! `bfd`: asks BIRD and FRR, which run the BFD sessions, whether a neighbour is up.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::bail;
use clap::{Args, ValueEnum};
use leasehold_daemon::support::out;
use serde_json::Value;

#[derive(Debug, Args)]
pub(crate) struct Bfd {
    /// The neighbour's address.
    neighbour: IpAddr,
    /// The state to assume if no routing daemon answers, or if there is no session to the
    /// neighbour.
    #[arg(long, value_name = "STATE", default_value = "down")]
    missing: State,
    /// BIRD's control socket, if it is not at the default path.
    #[arg(long, value_name = "FILE")]
    bird_socket: Option<PathBuf>,
    /// The directory of FRR's vty sockets, if it is not the default directory.
    #[arg(long, value_name = "DIR")]
    frr_sockets: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum State {
    Down,
    Up,
}

pub(crate) fn bfd(args: &Bfd) -> anyhow::Result<()> {
    let Bfd { neighbour, bird_socket, frr_sockets, .. } = args;
    let bird = || run_client("birdc", ("-s", bird_socket), &["show bfd sessions"]);
    let frr = || {
        let words = ["--daemon", "bfdd", "--command", "show bfd peers json"];
        run_client("vtysh", ("--vty_socket", frr_sockets), &words)
    };
    let state = parse_bird(&bird(), *neighbour).or_else(|| parse_frr(&frr(), *neighbour));
    let missing = format!("neither BIRD nor FRR shows a BFD session to {neighbour}");
    match (state, args.missing) {
        (Some(State::Up), _) => out::data(&format!("the BFD session to {neighbour} is up")),
        (Some(State::Down), _) => bail!("the BFD session to {neighbour} is down"),
        (None, State::Up) => out::data(&format!("{missing}; assuming that it is up")),
        (None, State::Down) => {
            bail!("{missing}; configure a session, and run this command as root")
        }
    }
}

/// Runs BIRD's or FRR's client, and returns its output. The output is empty if the client is not
/// installed.
fn run_client(program: &str, (option, path): (&str, &Option<PathBuf>), words: &[&str]) -> String {
    let mut command = Command::new(program);
    if let Some(path) = path {
        command.arg(option).arg(path);
    }
    let output = command.args(words).stdin(Stdio::null()).output();
    output
        .map(|finished| String::from_utf8_lossy(&finished.stdout).into_owned())
        .unwrap_or_default()
}

/// Parses BIRD's table of address, interface and state. The neighbour is up if any of its sessions
/// is up.
fn parse_bird(table: &str, neighbour: IpAddr) -> Option<State> {
    let rows = table.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        state_of(neighbour, words.next()?, words.nth(1)?)
    });
    rows.max()
}

fn parse_frr(json: &str, neighbour: IpAddr) -> Option<State> {
    let peers: Vec<Value> = serde_json::from_str(json).ok()?;
    let state =
        |peer: &Value| state_of(neighbour, peer["peer"].as_str()?, peer["status"].as_str()?);
    peers.iter().filter_map(state).max()
}

fn state_of(neighbour: IpAddr, address: &str, state: &str) -> Option<State> {
    let state = if state.eq_ignore_ascii_case("up") { State::Up } else { State::Down };
    (address.parse() == Ok(neighbour)).then_some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_neighbours_own_sessions_count() {
        let bird = "BIRD 2.0.12 ready.\nbfd1:\nIP address Interface State Since Interval Timeout\n\
             10.0.0.1 eth0 Init 12:00:00.000 1.000 0.000\n\
             10.0.0.10 eth0 Up 12:00:00.000 0.100 0.300\n\
             2001:db8::1 eth0 Down 12:00:00.000 1.000 0.000\n\
             2001:db8::1 --- Up 12:00:00.000 0.100 0.300\n";
        let frr = r#"[{"peer":"10.0.0.1","status":"init"},{"peer":"10.0.0.10","status":"up"},
             {"peer":"2001:db8::1","status":"shutdown"},{"peer":"2001:db8::1","status":"up"}]"#;
        let expected = [
            ("10.0.0.1", Some(State::Down)),
            ("10.0.0.10", Some(State::Up)),
            ("2001:db8:0::1", Some(State::Up)),
            ("10.0.0.2", None),
        ];
        for (neighbour, state) in expected {
            let neighbour = neighbour.parse().unwrap();
            assert_eq!([parse_bird(bird, neighbour), parse_frr(frr, neighbour)], [state; 2]);
        }
    }
}
