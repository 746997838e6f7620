//! A cluster that was built by commands: it is edited without a file, and is then given files.

use std::fs;

use leasehold_lab::Result;
use leasehold_tests::{Folder, INSTANCE, serving};

use super::editor::{assert_has, edit_with};
use super::{FILE, edit, read};

#[test]
fn a_cluster_without_files_is_edited_and_given_files_without_a_secret() -> Result<()> {
    let (mut cluster, _) = serving()?;
    let said = edit_with(&cluster, 0, "", "sed -i 's/priority = 100/priority = 120/' $1");
    assert_has(&said, &["100 -> 120", "exit 0"]);

    let folder = Folder::writable();
    let certificate = folder.join("desk.pem").display().to_string();
    fs::write(&certificate, cluster.cli(0, &["member", "certificate", "desk"])?).expect("a file");
    let remote = format!("--connect {} --certificate {certificate}", cluster.peer_address(1)?);
    let said = edit_with(&cluster, 0, &remote, "sed -i 's/= 120/= 130/' $1");
    assert_has(&said, &["120 -> 130", "exit 0"]);

    for host in 0..2 {
        cluster.stop(host)?;
        cluster.run_with(host, &["--cluster-file", FILE])?;
        cluster.settled(INSTANCE)?;
        assert_has(&edit_with(&cluster, host, "", "true"), &["nothing changed", "exit 0"]);
        assert!(!cluster.nodes()[host].host.file(FILE).exists());
        assert_has(&cluster.cli(host, &["export", "--to-cluster-file"])?, &["wrote"]);
    }
    cluster.stop(0)?;
    cluster.run_with(0, &["--cluster-file", FILE])?;
    cluster.settled(INSTANCE)?;
    edit(&cluster, 0, "= 130", "= 140");
    cluster.cli(0, &["reload"])?;
    // Each daemon reports a fault of its file together with this notice.
    let health = cluster.eventually_prints(0, &["health"], "ds2: the cluster has changed since")?;
    assert!(health.starts_with("OK") && !health.contains("secret"), "{health}");
    assert_has(&read(&cluster, 1), &["[cluster.directors]", "= 130"]);
    Ok(())
}
