//! Three directors from the image under crun, with the capabilities and volumes of the Compose file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::site::ask;
use leasehold_lab::{Host, Lan, Mac, Process, Program, Scratch, until};
use leasehold_tests::emulator;
use serde_json::{Value, json};

use crate::{INSTANCE, LONG, VIP, judge, wait_for_holder};

const COMPOSE: &str = include_str!("../../../../node/packaging/compose.yaml");

const CLUSTER: &str = r#"
cluster.profile = "wan"
cluster.directors = { ds1 = "192.168.1.1", ds2 = "192.168.1.2", ds3 = "192.168.1.3" }
global.dataplane = "nftables"
[[virtual_server]]
address = "192.168.1.100:80"
source_nat = true
real_server = [{ address = "192.168.1.9:80" }]
"#;

struct Container {
    process: Process,
    bundle: PathBuf,
    mac: Mac,
}

/// `image` is a bundle that `umoci unpack` has made.
pub(crate) fn run(image: &Path) -> Result<()> {
    let (lan, folder) = (Lan::new("service", "192.168.1.0/24", None)?, Scratch::new()?);
    let (client, web) = (Host::new("client")?, Host::new("web")?);
    lan.attach(&client, "eth0", 50)?;
    lan.attach(&web, "eth0", 9)?;
    let _web = Nginx::start(&web)?;
    // Loading these on demand takes the emulator longer than the daemon waits for `nft`.
    client.run(
        "modprobe",
        &["--all", "nft_ct", "nft_masq", "nft_nat", "nft_numgen", "nft_chain_nat"],
    )?;
    let mut containers = Vec::new();
    for nth in 1..=3 {
        let host = Host::new(&format!("ds{nth}"))?;
        let (mac, bundle) = (lan.attach(&host, "eth0", nth)?.mac, folder.join(host.label()));
        host.sysctl("net.ipv4.ip_forward", "1")?;
        write_bundle(image, &bundle)?;
        containers.push(Container { process: start(&host, &bundle)?, bundle, mac });
    }
    let outcome = ["KILL", "TERM", "pause"]
        .into_iter()
        .try_for_each(|fault| fail_over(&client, &mut containers, fault));
    outcome.with_context(|| {
        containers
            .iter()
            .flat_map(|container| container.process.output())
            .collect::<Vec<_>>()
            .join("\n")
    })
}

fn fail_over(client: &Host, containers: &mut [Container], fault: &str) -> Result<()> {
    let wait_for_reply = || until("the web server's reply", LONG, || ask(client, &VIP.to_string()));
    for Container { process, .. } in &*containers {
        process.wait_for_line(" up ", LONG)?;
    }
    containers[0].process.host().run("crun", &["exec", "ds1", "leasehold", "wait"])?;
    wait_for_reply()?;
    let observer = emulator::observe(client, VIP)?;
    let old = wait_for_holder(&observer, None)?;
    let holder = containers
        .iter_mut()
        .find(|container| container.mac == old)
        .context("a stranger answers")?;
    let host = holder.process.host().clone();
    let name = host.label();
    host.run(
        "crun",
        &if fault == "pause" { vec![fault, name] } else { vec!["kill", name, fault] },
    )?;
    wait_for_holder(&observer, Some(old))?;
    wait_for_reply()?;
    if fault == "pause" {
        host.run("crun", &["resume", name])?;
    } else {
        holder.process.wait(LONG)?;
        holder.process = start(&host, &holder.bundle)?;
        holder.process.wait_for_line(" up ", LONG)?;
    }
    until("the old holder to unbind the VIP", LONG, || {
        host.ip("address").ok().filter(|text| !text.contains(&VIP.to_string()))
    })?;
    judge(&format!("container, {fault}"), observer)
}

fn start(host: &Host, bundle: &Path) -> Result<Process> {
    Ok(Program::new(host.label(), "crun")
        .args(["run", "--bundle"])
        .arg(bundle)
        .arg(host.label())
        .start(host)?)
}

/// The host's directories are inside `bundle`, because three hosts share this machine.
fn write_bundle(image: &Path, bundle: &Path) -> Result<()> {
    let mut config: Value = serde_json::from_slice(&fs::read(image.join("config.json"))?)?;
    let added =
        COMPOSE.lines().find_map(|line| line.trim().strip_prefix("cap_add: [")?.strip_suffix(']'));
    // The narrower set that the file suggests. `.ci/system/guest` runs the file as it is.
    let added = added.context("cap_add")?.replace("SYS_ADMIN", "BPF, PERFMON");
    let added: Vec<_> = added.split(", ").map(|name| format!("CAP_{name}")).collect();
    config["process"]["capabilities"] =
        json!({ "bounding": added, "effective": added, "permitted": added });
    config["process"]["terminal"] = false.into();
    config["process"]["rlimits"] =
        json!([{ "type": "RLIMIT_MEMLOCK", "soft": 1 << 30, "hard": 1 << 30 }]);
    config["root"] = json!({ "path": image.join("rootfs"), "readonly": true });
    config["linux"]["namespaces"]
        .as_array_mut()
        .context("namespaces")?
        .retain(|namespace| namespace["type"] != "network");
    for volume in COMPOSE.lines().filter_map(|line| line.trim().strip_prefix("- /")) {
        let words: Vec<_> = volume.split(':').chain(["rw"]).collect();
        let source =
            if words[0].starts_with("sys/") { Path::new("/") } else { bundle }.join(words[0]);
        fs::create_dir_all(&source)?;
        let mount = json!({ "type": "bind", "source": source, "destination": words[1], "options": ["bind", words[2]] });
        config["mounts"].as_array_mut().context("mounts")?.push(mount);
    }
    fs::write(bundle.join("etc/leasehold/cluster.toml"), [CLUSTER, INSTANCE].concat())?;
    let secret = bundle.join("etc/leasehold/secret");
    fs::write(&secret, "the same secret for all three containers")?;
    fs::set_permissions(secret, fs::Permissions::from_mode(0o600))?;
    Ok(fs::write(bundle.join("config.json"), config.to_string())?)
}
