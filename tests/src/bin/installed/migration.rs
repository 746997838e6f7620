//! Migrations and the ways back, with Debian's keepalived unit and the packaged unit's sandbox. The
//! guest is the cluster's only director.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_lab::{Host, Lan};
use leasehold_tests::systemctl::KEEPALIVED_CONF;
use leasehold_tests::{emulator, examples, longest_outage};

use crate::guest::{ADDRESS, Guest, MAC};
use crate::site::{LONG, TTL, VIP};

/// How long a busy emulator may delay a reply.
const STALL: Duration = Duration::from_secs(1);

const CLUSTER_FILE: &str = "/etc/leasehold/cluster.toml";
const CLOSE: &str = "systemctl disable --now leasehold; leasehold close --all";

/// The notify scripts start and stop a server on port 80. The check starts another on port 81, which
/// is then a process of keepalived's unit. A helper's unit stops with keepalived's.
const FILES: [(&str, &str); 6] = [
    (
        "/opt/server",
        "#!/usr/bin/perl\nuse IO::Socket::INET;\n\
         $socket = IO::Socket::INET->new(LocalPort => shift, Listen => 9, ReuseAddr => 1) or die;\n\
         1 while $socket->accept;\n",
    ),
    ("/opt/watch", "#!/bin/sh\npgrep -f \"server 81\" || setsid --fork /opt/server 81\n"),
    ("/opt/up", "#!/bin/sh\nsystemctl start web\necho 0 >/run/stopped\n"),
    ("/opt/down", "#!/bin/sh\necho 1 >/run/stopped\nsystemctl stop web\n"),
    ("/etc/systemd/system/web.service", "[Service]\nExecStart=/opt/server 80\n"),
    (
        "/etc/systemd/system/helper.service",
        "[Unit]\nPartOf=keepalived.service\n[Service]\nExecStart=/bin/sleep infinity\n",
    ),
];

pub(crate) fn run(packages: &Path) -> Result<()> {
    let (lan, client) = (Lan::new("service", "192.168.1.0/24", None)?, Host::new("client")?);
    lan.attach(&client, "eth0", 50)?;
    let mut guest = Guest::boot(&packages.join("debian.tar"), &[&packages.join("new.deb")], &lan)?;
    let outcome = migrate(&mut guest, &client);
    if outcome.is_err() {
        guest.show("journalctl --no-pager -n 80 -u leasehold -u keepalived")?;
    }
    outcome
}

fn migrate(guest: &mut Guest, client: &Host) -> Result<()> {
    FILES.iter().try_for_each(|(path, text)| guest.append(path, text))?;
    guest.append(KEEPALIVED_CONF, &conf())?;
    guest.show(
        "chmod 755 /opt/*; /opt/up; systemctl start helper; systemctl enable --now keepalived",
    )?;
    observed(client, "a first start with keepalived's VIP", STALL, || start_with_vip(guest))?;
    force_harmful_switch(guest, client)?;
    go_back(guest, client, CLOSE)?;

    let drop_ins = "/etc/systemd/system/keepalived.service.d";
    guest
        .show(&format!("mkdir {drop_ins}; sed -i /PartOf/d /etc/systemd/system/helper.service"))?;
    guest.append(&format!("{drop_ins}/override.conf"), "[Service]\nKillMode=process\n")?;
    guest.show("systemctl daemon-reload")?;
    for way_back in [CLOSE, "dpkg --remove leasehold"] {
        observed(client, "rehearsal", STALL, || {
            rehearse(guest)?;
            if way_back != CLOSE {
                lift_sandbox_for_mount(guest)?;
            }
            guest.show("systemctl restart leasehold")?;
            guest.wait_for("(leasehold migrate status && echo status=0)", "status=0")
        })?;
        observed(client, "switch", TTL / 2, || guest.show("leasehold migrate switch").map(drop))?;
        guest.show(&format!(": </dev/tcp/{VIP}/80; : </dev/tcp/{VIP}/81"))?;
        guest.expect("! systemctl enable --now keepalived", "masked")?;
        guest.expect("! systemctl is-active keepalived", "inactive")?;
        if way_back != CLOSE {
            guest.show("mountpoint /mnt")?;
        }
        go_back(guest, client, way_back)?;
    }
    ensure!(guest.run(&format!("cat {KEEPALIVED_CONF}"))? == conf().trim(), "the file has changed");
    Ok(())
}

/// `notify_stop` makes the tracked file a fault, as a check of the stopped service would.
fn conf() -> String {
    format!(
        "vrrp_script watch {{\nscript /opt/watch\ninterval 10\nfall 10\n}}\n\
         track_file stopped {{\nfile /run/stopped\nweight 0\n}}\n\
         vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority 100\n\
         virtual_ipaddress {{\n{VIP}/24\n}}\ntrack_script {{\nwatch\n}}\ntrack_file {{\nstopped\n}}\n\
         notify_master /opt/up\nnotify_stop /opt/down\n}}\n"
    )
}

fn write_members(guest: &mut Guest) -> Result<()> {
    guest.show(&format!("rm -rf /var/lib/leasehold/* {CLUSTER_FILE}"))?;
    guest.append(
        CLUSTER_FILE,
        &format!("[cluster]\nprofile = \"wan\"\ndirectors.ds3 = \"{ADDRESS}\"\n"),
    )
}

/// The operator pastes the import into the cluster file, starts Leasehold, and stops it again.
fn start_with_vip(guest: &mut Guest) -> Result<()> {
    guest.show("dpkg -i new.deb")?;
    write_members(guest)?;
    guest.show(&format!("leasehold import ds3={KEEPALIVED_CONF} >>{CLUSTER_FILE}"))?;
    guest.show("leasehold secret create; systemctl enable --now leasehold")?;
    guest.wait_for("leasehold health", "keepalived still serves")?;
    guest.show("sleep 10; systemctl stop leasehold; sleep 5; systemctl is-active web").map(drop)
}

/// Rehearses with a new cluster, and with a check that starts nothing.
fn rehearse(guest: &mut Guest) -> Result<()> {
    write_members(guest)?;
    guest.show("systemctl enable --now leasehold")?;
    guest.show(&format!("leasehold wait --timeout {}s", LONG.as_secs()))?;
    guest.run(&format!("leasehold migrate ds3={KEEPALIVED_CONF}"))?;
    guest.show(&format!("sed -i s,/opt/watch,/bin/true, {CLUSTER_FILE}; leasehold reload"))?;
    guest.expect("leasehold migrate allow-scripts", "sandbox")
}

fn lift_sandbox_for_mount(guest: &mut Guest) -> Result<()> {
    guest.append("/opt/up", "mount -t tmpfs data /mnt\n")?;
    guest.expect("! leasehold migrate switch", "--accept sandbox")?;
    let drop_ins = "/etc/systemd/system/leasehold.service.d";
    guest.show(&format!("mkdir {drop_ins}"))?;
    guest.append(&format!("{drop_ins}/override.conf"), &examples("installing.md", "ini")[0])?;
    guest.show("systemctl daemon-reload").map(drop)
}

fn force_harmful_switch(guest: &mut Guest, client: &Host) -> Result<()> {
    let switch = "! leasehold migrate switch";
    observed(client, "objections", STALL, || {
        rehearse(guest)?;
        guest.expect(switch, "would end server, which")?;
        guest.expect(&format!("{switch} --accept unit-processes"), "helper.service on ds3")
    })?;
    let forced = format!("{switch} --accept unit-processes,dependent-units");
    guest.expect(&forced, &format!("{VIP}:81 answered before"))?;
    guest.expect("! systemctl is-active helper", "inactive")?;
    guest.wait_for("systemctl is-enabled keepalived", "disabled")
}

fn go_back(guest: &mut Guest, client: &Host, command: &str) -> Result<()> {
    observed(client, "way back", LONG, || {
        guest.show(command)?;
        // Leasehold has run notify_stop too, and keepalived does not leave that fault by itself.
        guest.show("/opt/up; systemctl enable --now keepalived").map(drop)
    })
}

/// Fails unless the guest answers for the VIP before and after `act`, with no outage above `limit`.
fn observed(
    client: &Host,
    what: &str,
    limit: Duration,
    act: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let observer = emulator::observe(client, VIP)?;
    observer.wait_for(VIP, Some(MAC), LONG)?;
    act()?;
    observer.wait_for(VIP, Some(MAC), LONG)?;
    let (outage, pause) = longest_outage(&observer.stop()?);
    println!("== {what}: at most {} ms between replies", outage.as_millis());
    ensure!(outage <= limit + pause, "{what}: an outage of {limit:?} is allowed");
    Ok(())
}
