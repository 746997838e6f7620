//! A stand-in for `systemctl`, which runs keepalived and a web server on a host of the lab.

use leasehold_lab::{Host, Result};

use crate::root;

pub const KEEPALIVED_CONF: &str = "/etc/keepalived/keepalived.conf";

/// The environment in which a daemon finds the stand-in.
pub const ENV: &[(&str, &str)] =
    &[("PATH", "/etc/lab:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")];

/// Copies the stand-in and the scripts beside it to the host's `/etc/lab`.
pub fn install(host: &Host) -> Result<()> {
    let folder = root().join("tests/data/migration/host").display().to_string();
    host.run("sh", &["-c", "install -D -t /etc/lab \"$0\"/*", &folder]).map(drop)
}

/// Runs the stand-in with these space-separated arguments.
pub fn run(host: &Host, words: &str) -> Result<String> {
    host.run("/etc/lab/systemctl", &words.split(' ').collect::<Vec<_>>())
}
