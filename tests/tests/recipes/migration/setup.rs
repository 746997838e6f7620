//! A keepalived set-up, as a file in `data/migration/setups` describes it.
//!
//! The directors have the host numbers 1 to 3, the witness has 4, and the client has 50. Their network
//! also has fd00:1::/64. The network behind the directors, at their `eth1`, is 10.9.0.0/24.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_tests::root;
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Setup {
    /// The default is a pair with a witness.
    pub directors: Option<u16>,
    pub witness: Option<bool>,
    pub subnet: Option<String>,
    pub interface: Option<String>,
    /// The keepalived.conf, for [`for_director`].
    pub conf: String,
    /// Shell commands for the directors, for [`for_director`].
    pub prepare: String,
    pub prepare_client: String,
    /// Web servers on hosts of their own. Without any, the directors serve.
    pub server: Vec<Server>,
    /// Each VIP, and the director on which keepalived has it.
    pub masters: BTreeMap<IpAddr, String>,
    /// What the client calls. The default is every VIP.
    pub targets: Option<Vec<IpAddr>>,
    /// Whether the notify scripts start the directors' web servers.
    pub scripts_run_service: bool,
    /// Whether those scripts interrupt the service at the switch.
    pub service_restarts: bool,
    /// For each director, the arguments of the notify scripts that the switch runs.
    pub notified: Vec<Vec<String>>,
    pub back_without_quorum: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Server {
    pub nth: u16,
    pub behind: bool,
    pub prepare: String,
}

impl Setup {
    pub(super) fn read(name: &str) -> Self {
        let path = root().join(format!("tests/data/migration/setups/{name}.toml"));
        toml::from_str(&std::fs::read_to_string(path).expect("the file")).expect("a set-up")
    }

    pub(super) fn without_notify_scripts(mut self) -> Self {
        let lines = self.conf.split_inclusive('\n');
        self.conf = lines.filter(|line| !line.trim_start().starts_with("notify")).collect();
        self.notified.clear();
        self
    }
}

/// Replaces each `<first|second>` in `text` by the choice of one director.
pub(super) fn for_director(text: &str, director: usize) -> String {
    let mut parts = text.split('<');
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |done, part| {
        let (choices, rest) = part.split_once('>').expect("the end of the choices");
        done + choices.split('|').nth(director).expect("a choice for each director") + rest
    })
}
