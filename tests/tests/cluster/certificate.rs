//! A certificate that is about to expire is renewed automatically, and the CA can be replaced while
//! clients use the VIP.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, Returns, find_binary, now_ns};
use leasehold_tests::assert_outages_below;
use serde_json::Value;

/// Signs the node's certificate again with the CA key, so that it expires in thirty days.
fn shorten(cluster: &Cluster, index: usize) -> Result<()> {
    let dir = |index: usize| cluster.nodes()[index].data_dir.display().to_string();
    let (ca, own) = (dir(0), dir(index));
    let script = format!(
        "set -e; cd {own}
         openssl x509 -x509toreq -in node.pem -signkey node-key.pem -copy_extensions copy -out csr
         openssl x509 -req -in csr -copy_extensions copy -CA {ca}/ca.pem -CAkey {ca}/ca-key.pem \
            -set_serial 7 -days 30 -out node.pem
         rm csr"
    );
    cluster.nodes()[index].host.run("sh", &["-c", &script]).map(drop)
}

/// The verdict and finding of `doctor` for the certificate.
fn examine(cluster: &Cluster, index: usize) -> Option<(String, String)> {
    let data_dir = cluster.nodes()[index].data_dir.display();
    let binary = find_binary().ok()?;
    let script = format!("{} --data-dir {data_dir} doctor --json; true", binary.display());
    let json = cluster.nodes()[index].host.run("sh", &["-c", &script]).ok()?;
    let found: Vec<Value> = serde_json::from_str(json.trim()).ok()?;
    let found = found.iter().find(|finding| finding["check"] == "certificate")?;
    let text = |key: &str| found[key].as_str().map(str::to_owned);
    Some((text("verdict")?, text("finding")?))
}

#[test]
fn a_certificate_is_renewed_long_before_it_expires() -> Result<()> {
    let mut cluster = Cluster::start(&Plan { witness: true, ..Plan::new(find_binary()?) })?;
    let witness = cluster.nodes().len() - 1;
    for index in [1, witness] {
        cluster.daemon(index)?.kill_tree()?;
        cluster.mark_down(index);
        shorten(&cluster, index)?;
        let (verdict, finding) = examine(&cluster, index).expect("a finding");
        assert_eq!(verdict, "warning", "{finding}");
        cluster.run(index)?;
        cluster.wait_for("a certificate that lasts", |this| {
            examine(this, index).filter(|(verdict, _)| verdict == "ok")
        })?;
    }
    // The witness presents its new certificate without a restart, and has gained no rights.
    let line = format!(
        "openssl s_client -connect {} </dev/null | openssl x509 -text -checkend 99999999",
        cluster.peer_address(witness)?
    );
    cluster.wait_for("the new certificate in a handshake", |this| {
        this.client.run("sh", &["-c", &line]).ok()
    })?;
    assert!(cluster.cli(witness, &["token", "create"]).is_err());
    cluster.wait_for_voters()
}

#[test]
fn a_witness_past_its_expiry_is_told_to_join_again_and_can() -> Result<()> {
    const ELEVEN_YEARS_NS: i64 = 11 * 365 * 86_400 * 1_000_000_000;
    let plan = Plan {
        directors: 2,
        witness: true,
        cluster_file: true,
        wall_clocks: true,
        ..Plan::new(find_binary()?)
    };
    let mut cluster = Cluster::start(&plan)?;
    for member in 0..3 {
        cluster.daemon(member)?.kill_tree()?;
        cluster.mark_down(member);
        cluster.nodes()[member].wall_clock().expect("a clock").shift(ELEVEN_YEARS_NS)?;
    }
    (0..3).try_for_each(|member| cluster.run(member))?;
    for member in 0..3 {
        cluster.eventually_prints(member, &["status"], "let it join again")?;
    }
    cluster.stop(2)?;
    cluster.wipe(2)?;
    cluster.launch_again(2)?;
    cluster.wait_until_joined(2)?;
    cluster.wait_for_voters()?;
    cluster.eventually_prints(2, &["status"], "OK: ").map(drop)
}

/// Runs the command on each member in turn, with its daemon stopped, as the manual describes.
fn on_each(cluster: &mut Cluster, members: &[usize], args: &[&str]) -> Result<()> {
    for &index in members {
        cluster.stop(index)?;
        cluster.cli(index, args)?;
        cluster.run(index)?;
        cluster.wait_for_voters()?;
    }
    Ok(())
}

#[test]
fn another_ca_takes_over_while_clients_use_the_vip() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let plan = Plan { directors: 2, witness: true, logs_grants: true, ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    cluster.apply("toml", &instance("VI_1", 88, &[vip]))?;
    cluster.settled("VI_1")?;
    let old = cluster.cli(0, &["member", "certificate", "ops"])?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;

    let begun = now_ns();
    let file = cluster.nodes()[0].data_dir.with_file_name("new-ca.pem").display().to_string();
    cluster.cli(0, &["ca", "new", &file])?;
    let busy = cluster.cli(0, &["ca", "trust", &file]).unwrap_err().to_string();
    assert!(busy.contains("in use by pid"), "{busy}");
    let public = format!("{file}.crt");
    cluster.client.run("openssl", &["x509", "-in", &file, "-out", &public])?;
    on_each(&mut cluster, &[2], &["ca", "trust", &public])?;
    on_each(&mut cluster, &[0, 1], &["ca", "trust", &file])?;
    on_each(&mut cluster, &[0, 1], &["ca", "adopt", &file])?;
    cluster.daemon(2)?.wait_for_line("certificate was renewed", SOON)?;
    on_each(&mut cluster, &[0, 1, 2], &["ca", "forget"])?;

    let seen = observer.stop()?;
    assert_outages_below(&seen, begun, Duration::from_secs(3));
    assert_eq!(seen.duplicates(vip, Returns::Granted(&cluster.grants("VI_1")?)), []);

    let bundle = format!("{file}.client");
    let peer = cluster.peer_address(0)?;
    let status = ["--connect", &peer, "--certificate", &bundle, "status"];
    std::fs::write(&bundle, old).expect("a file of the lab");
    let refused = cluster.cli(0, &status).unwrap_err().to_string();
    assert!(refused.contains("it presented a different CA"), "{refused}");
    std::fs::write(&bundle, cluster.cli(0, &["member", "certificate", "ops"])?).expect("the same");
    cluster.cli(0, &status)?;
    cluster.add("ds4", "director", "relaxed")?;
    cluster.wait_for_voters()
}
