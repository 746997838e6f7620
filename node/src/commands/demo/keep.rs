//! `--keep`: lets the user run commands on the demo's hosts from another terminal.
//!
//! Each host gets a script that runs its arguments there, as `ssh HOST` would. The scripts are in
//! the sandbox, so they end with it. The user reaches them through `/proc`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;
use leasehold_daemon::support::out;
use leasehold_lab::Host;
use leasehold_lab::cluster::Cluster;
use leasehold_lab::sandbox::{SYSTEM_PATH, Sandbox};

use super::cluster::{INSTANCE, VIP};
use super::on_path;
use super::page::Page;

const SCRIPTS: &str = "/run";

pub(super) fn until_interrupted(
    cluster: &Cluster,
    sandbox: Sandbox,
    binary: &Path,
    page: &Page,
) -> anyhow::Result<()> {
    write_script(sandbox, &cluster.client, "")?;
    for node in cluster.nodes() {
        let binary = sandbox.outside(binary);
        let data_dir = sandbox.outside(&node.data_dir);
        let find_leasehold = format!(
            r#"[ "$1" = leasehold ] && shift && set -- {binary} --data-dir {data_dir} "$@""#
        );
        write_script(sandbox, &node.host, &find_leasehold)?;
    }
    // The demo's own `move` has pinned the instance.
    cluster.cli(0, &["unpin", INSTANCE])?;
    // ds1 serves the page, so the commands take another director's link down.
    let standby = if cluster.wait_for_holder(INSTANCE)? == 1 { "ds3" } else { "ds2" };
    out::data(&format!(
        "\nthe cluster stays up until Ctrl-C; try these on its hosts, from another terminal:\n{}\n\
         open the status page of ds1 in a browser on this host: {}",
        commands(sandbox, standby),
        page.url()?
    ))?;
    page.forward_to(&cluster.nodes()[0].host)
}

/// Writes the script of `host`, which begins with the command `first`.
fn write_script(sandbox: Sandbox, host: &Host, first: &str) -> anyhow::Result<()> {
    // The owner gets its privileges from the user namespace. The real root would lose them there.
    let enter_user = sandbox.user_namespace().map_or_else(String::new, |namespace| {
        format!(r#"[ -O "$0" ] && set -- --user={namespace} --preserve-credentials "$@""#)
    });
    let script = format!(
        "#!/bin/sh\n{first}\n{enter_user}\nexport PATH=\"$PATH:{SYSTEM_PATH}\" no_proxy='*'\n\
         exec nsenter --net={} \"$@\"\n",
        sandbox.outside(&host.path())
    );
    let path = Path::new(SCRIPTS).join(host.label());
    fs::write(&path, script)
        .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o700)))
        .with_context(|| format!("writing the script for {}", host.label()))
}

/// One command a line. They move the VIP to `standby`, and then make that director fail.
fn commands(sandbox: Sandbox, standby: &str) -> String {
    let request = on_path("curl").then(|| format!("client curl -w '\\n' http://{VIP}/"));
    let commands = request.into_iter().chain([
        "ds1 leasehold status".to_owned(),
        format!("ds1 leasehold move {INSTANCE} --to {standby}"),
        format!("{standby} ip link set eth0 down"),
        format!("ds1 leasehold explain {INSTANCE}"),
        format!("{standby} ip link set eth0 up"),
        "ds1 leasehold events".to_owned(),
    ]);
    // After `sudo leasehold demo`, the other terminal is not root's.
    let needs_sudo = sandbox.is_privileged() && std::env::var_os("SUDO_USER").is_some();
    let sudo = if needs_sudo { "sudo " } else { "" };
    let scripts = sandbox.outside(Path::new(SCRIPTS));
    commands.map(|command| format!("  {sudo}{scripts}/{command}\n")).collect()
}
