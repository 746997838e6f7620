//! Which arbiters a pair approves, and what becomes of the setting.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Host, Program, Result, find_binary, until};
use leasehold_tests::{Folder, INSTANCE, examples, root};

const FILE: &str = "/etc/leasehold/cluster.toml";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

fn pair() -> Result<Cluster> {
    Cluster::start(&Plan {
        directors: 2,
        witness: false,
        cluster_file: true,
        ..Plan::new(find_binary()?)
    })
}

fn write(cluster: &Cluster, host: usize, path: &str, text: &str) {
    fs::write(cluster.nodes()[host].host.file(path), text).expect("a file");
}

fn edit(cluster: &Cluster, host: usize, setting: &str) {
    let text = fs::read_to_string(cluster.nodes()[host].host.file(FILE)).expect("the file");
    let members = text.split("[cluster.arbiter]").next().unwrap_or_default();
    write(cluster, host, FILE, &format!("{members}{setting}\n"));
}

fn reload(cluster: &Cluster, host: usize, setting: &str) -> Result<String> {
    edit(cluster, host, setting);
    cluster.cli(host, &["reload"])
}

fn command(line: &str) -> String {
    format!("[cluster.arbiter]\ncommand = '{line}'")
}

/// The manual's example, with another host.
fn bucket(host: impl ToString) -> String {
    examples("guides/pair.md", "toml")[0].replace("s3.example.net", &host.to_string())
}

/// Waits until the other director shows the condition.
fn wait_for(cluster: &Cluster, code: &str, words: &str) -> Result<()> {
    let read =
        || cluster.status(1).and_then(|status| status["health"]["conditions"].as_array().cloned());
    let found = cluster.eventually(words, read, |all| {
        all.iter().flatten().any(|found| found["code"] == code && found.to_string().contains(words))
    });
    found.map(drop)
}

#[test]
fn nginx_is_failing_while_it_cannot_be_reached_and_then_unfit() -> Result<()> {
    let (mut cluster, host, folder) = (pair()?, Host::new("nginx")?, Folder::writable());
    let address = cluster.lan.attach(&host, "eth0", 40)?.v4.unwrap();
    let signed = rcgen::generate_simple_self_signed([address.to_string()]).unwrap();
    edit(&cluster, 0, &format!("{}\nca_file = 'ca.pem'", bucket(address)));
    wait_for(&cluster, "file_not_applied", "the arbiter in")?;
    cluster.stop(0)?;
    cluster.run(0)?;
    wait_for(&cluster, "arbiter_failing", "reading credentials_file")?;
    write(&cluster, 0, "/etc/leasehold/arbiter-credentials", &examples("guides/pair.md", "ini")[0]);
    write(&cluster, 0, "/etc/leasehold/ca.pem", &signed.cert.pem());
    cluster.cli(0, &["reload"])?;
    wait_for(&cluster, "arbiter_failing", "Connection refused")?;

    let (path, pem) = (folder.display(), signed.cert.pem() + &signed.signing_key.serialize_pem());
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {path};"))
        .concat();
    let config = format!(
        "daemon off; master_process off; pid {path}/pid; events {{}} http {{ access_log off; {temporary}
         server {{ listen {address}:443 ssl; ssl_certificate pem; ssl_certificate_key pem;
         root {path}; dav_methods PUT DELETE; create_full_put_path on; }} }}"
    );
    fs::write(folder.join("pem"), pem).unwrap();
    fs::write(folder.join("conf"), config).unwrap();
    let _nginx = Program::new("nginx", "nginx")
        .args(["-e", "stderr", "-c"])
        .arg(folder.join("conf"))
        .start(&host)?;
    wait_for(&cluster, "arbiter_unfit", "a record was won twice")?;
    let (node, binary) = (&cluster.nodes()[0], find_binary()?);
    let doctor =
        format!("! '{}' --data-dir '{}' doctor", binary.display(), node.data_dir.display());
    let found = node.host.run("sh", &["-c", &doctor])?;
    assert!(
        found.contains("FAILURE  arbiter   the arbiter is unfit: a record was won twice"),
        "{found}"
    );
    assert_eq!(folder.join("bucket/shop").read_dir().unwrap().count(), 0);
    Ok(())
}

#[test]
fn an_arbiter_behind_a_vip_or_a_director_is_refused() -> Result<()> {
    let cluster = pair()?;
    let peer = cluster.nodes()[1].port.v4.unwrap();
    assert!(reload(&cluster, 0, &bucket(VIP))?.contains("arbiter was added"));
    cluster.apply("toml", &instance(INSTANCE, 88, &[VIP]))?;
    wait_for(&cluster, "arbiter_unfit", &format!("its address {VIP} is a VIP of {INSTANCE}"))?;

    cluster.nodes()[0]
        .host
        .run("ip", &["route", "add", "192.0.2.0/24", "via", &peer.to_string()])?;
    write(&cluster, 0, "/etc/resolv.conf", &format!("nameserver {VIP}\n"));
    for (setting, words) in [
        (
            command(&format!("ssh -F none -o HostName={peer} nas")),
            format!("its address {peer} belongs to ds2"),
        ),
        (bucket("192.0.2.1"), format!("its next hop {peer} belongs to ds2")),
        (bucket("nas.test"), format!("its DNS server {VIP} is a VIP")),
    ] {
        reload(&cluster, 0, &setting)?;
        wait_for(&cluster, "arbiter_unfit", &words)?;
    }
    cluster.cli(0, &["quorum", "fixed"])?;
    wait_for(&cluster, "arbiter_unfit", "the quorum is fixed")
}

/// Runs the packaged script, unless a file beside it names a fault.
const STORE: &str = r#"#!/bin/sh
cd "${0%/*}"
password=$1
shift
echo "$1" >>calls
[ ! -e slow ] || sleep 0.2
[ ! -e silent ] || exit 0
[ ! -e read-only ] || [ "$1" = read ] || { echo "$password may not write" >&2; exit 1; }
# By the eighth record, the races have begun.
[ ! -e racy ] || [ "$1" != claim ] || [ "$(grep -c open calls)" -lt 8 ] || exec echo "won $3"
set -- records "$@"
"#;

/// A check of a slow store takes longer than a change, so it would never end if each change restarted it.
fn arm_while_the_vips_change(cluster: &Cluster) -> Result<()> {
    let mut vips = [VIP, Ipv4Addr::new(192, 168, 1, 99).into()].into_iter().cycle();
    until("the pair to arm", Duration::from_secs(180), || {
        let changed = cluster.apply("toml", &instance(INSTANCE, 88, &[vips.next()?]));
        (changed.is_ok() && cluster.is_armed()).then_some(())
    })
}

#[test]
fn a_command_is_tested_once_and_stays_on_its_host() -> Result<()> {
    let (mut cluster, folder) = (pair()?, Folder::readable());
    let script = root().join("node/packaging/leasehold-arbiter");
    let store = folder.program("store", &format!("{STORE}. '{}'\n", script.display()));
    fs::create_dir(folder.join("records")).unwrap();
    let setting = command(&format!("{} PASSWORD", store.display()));
    let with_fault = |cluster: &Cluster, fault: &str, code: &str, words: &str| {
        fs::write(folder.join(fault), "").unwrap();
        reload(cluster, 0, &setting)?;
        wait_for(cluster, code, words).map(|()| fs::remove_file(folder.join(fault)).unwrap())
    };
    with_fault(&cluster, "racy", "arbiter_unfit", "two claims at once")?;
    with_fault(&cluster, "silent", "arbiter_failing", "printed none of")?;
    for host in 0..2 {
        reload(&cluster, host, &setting)?;
    }
    cluster.wait_until_armed()?;
    assert_eq!(folder.join("records").read_dir().unwrap().count(), 1);
    let measured = cluster.cli(0, &["timing", "--measure"])?;
    assert!(measured.contains("a claim at the arbiter takes"), "{measured}");

    fs::write(folder.join("calls"), "").unwrap();
    cluster.stop(0)?;
    cluster.run(0)?;
    cluster.wait_until_armed()?;
    let calls = fs::read_to_string(folder.join("calls")).unwrap();
    assert!(calls.matches("claim").count() < 40, "{calls}");
    with_fault(&cluster, "read-only", "arbiter_failing", "... may not write")?;
    fs::write(folder.join("slow"), "").unwrap();
    arm_while_the_vips_change(&cluster)?;

    cluster.apply("toml", &instance(INSTANCE, 88, &[VIP]))?;
    cluster.cli(0, &["export", "--to-cluster-file"])?;
    cluster.cli(0, &["apply"])?;
    assert!(cluster.cli(0, &["export", "--cluster"])?.contains("store PASSWORD"));
    for node in cluster.nodes() {
        let search = format!("grep -rl PASSWORD '{}' || true", node.data_dir.display());
        assert_eq!(node.host.run("sh", &["-c", &search])?, "");
    }
    Ok(())
}
