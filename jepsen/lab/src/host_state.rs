//! Judges whether a host's own network has survived a program: a snapshot, and a comparison.

use std::net::IpAddr;

use crate::{Host, Result};

/// The `ip` commands whose output makes up a snapshot.
const LISTINGS: [&str; 5] =
    ["address", "-4 route show table all", "-6 route show table all", "-4 rule", "-6 rule"];

/// Lifetimes count down, so a snapshot only tells whether they are longer than this.
const SHORT_LIFETIME_S: i64 = 60;

/// A host's addresses, routes and rules, and how and whether it reaches its neighbours.
#[derive(Clone, Debug)]
pub struct HostState {
    host: Host,
    neighbours: Vec<IpAddr>,
    lines: Vec<String>,
}

impl HostState {
    /// Takes a snapshot. Fails if one of the `neighbours` does not answer a ping.
    pub fn read(host: &Host, neighbours: &[IpAddr]) -> Result<HostState> {
        let mut lines = Vec::new();
        let lookups = neighbours.iter().map(|neighbour| format!("route get {neighbour}"));
        for command in LISTINGS.map(str::to_owned).into_iter().chain(lookups) {
            let output = host.ip(&format!("-oneline {command}"))?;
            // The kernel lists an expired route for a while, but does not use it.
            let in_force = output.lines().filter(|line| !line.contains("expires -"));
            lines.extend(in_force.map(|line| format!("{command}: {}", without_times(line))));
        }
        for neighbour in neighbours {
            host.run("ping", &["-c", "1", "-w", "3", &neighbour.to_string()])?;
        }
        Ok(HostState { host: host.clone(), neighbours: neighbours.to_vec(), lines })
    }

    /// What has changed since the snapshot, one line each.
    pub fn changes(&self) -> Vec<String> {
        let now = match HostState::read(&self.host, &self.neighbours) {
            Ok(now) => now.lines,
            Err(error) => return vec![error.to_string()],
        };
        let lost = self.lines.iter().filter(|line| !now.contains(line));
        let gained = now.iter().filter(|line| !self.lines.contains(line));
        let mut changes: Vec<_> = lost.map(|line| format!("lost {line}")).collect();
        changes.extend(gained.map(|line| format!("gained {line}")));
        if changes.is_empty() && now != self.lines {
            changes.push(format!("the order has changed to {now:?}"));
        }
        changes
    }
}

fn without_times(line: &str) -> String {
    let words = line.split_whitespace().map(|word| {
        match word.strip_suffix("sec").and_then(|number| number.parse::<i64>().ok()) {
            Some(..=SHORT_LIFETIME_S) => "short",
            Some(_) => "long",
            None => word,
        }
    });
    words.collect::<Vec<_>>().join(" ")
}
