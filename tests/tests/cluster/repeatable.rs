//! The commands that automation runs again and again.

use std::fs;

use leasehold_lab::cluster::instance;
use leasehold_lab::{Result, Scratch};
use leasehold_tests::{INSTANCE, serving};
use serde_json::Value;

#[test]
fn a_second_run_of_each_command_succeeds_and_reports_no_change() -> Result<()> {
    let ((cluster, vip), scratch) = (serving()?, Scratch::new()?);
    let changed = |member, line: &str, input: &str| -> Result<Option<bool>> {
        let words: Vec<_> = line.split(' ').chain(["--json"]).collect();
        let output = cluster.member_cli(member).feed(&words, input)?;
        Ok(serde_json::from_str::<Value>(&output).expect("JSON")["changed"].as_bool())
    };
    let [first, second] = [cluster.peer_address(0)?, cluster.peer_address(1)?];
    let token = cluster.cli(0, &["token", "create"])?;
    assert_eq!(changed(0, &format!("init --name ds1 --listen {first}"), "")?, Some(false));
    let join = format!("join --name ds2 --listen {second} --token-file - --wait {first}");
    assert_eq!(changed(1, &join, &token)?, Some(false));
    let document = instance(INSTANCE, 89, &[vip]);
    let secret = format!("secret create {}", scratch.join("secret").display());
    for line in ["apply -", "drain ds3", "undrain ds3", "move VI_1 --to ds2", "unpin VI_1", &secret]
    {
        let runs = [changed(0, line, &document)?, changed(0, line, &document)?];
        assert_eq!(runs, [Some(true), Some(false)], "{line}");
    }

    let file = scratch.join("cluster.toml");
    fs::write(&file, format!("[cluster.directors]\nds1 = '{first}'\n{document}oops = 1\n"))
        .expect("a file");
    let refusal = cluster.cli(0, &["check", &file.display().to_string()]).unwrap_err().to_string();
    assert!(refusal.contains("cluster.toml:8:1"), "{refusal}");
    Ok(())
}

#[test]
fn addresses_that_cannot_work_are_refused() -> Result<()> {
    let ((cluster, _), scratch) = (serving()?, Scratch::new()?);
    let (binary, dir) = (leasehold_lab::find_binary()?, scratch.join("new"));
    let (token, peer) = (cluster.cli(0, &["token", "create"])?, cluster.peer_address(0)?);
    for (listen, why) in [("192.168.1.51:7400", "does not have"), ("[fe80::1]:7400", "link-local")]
    {
        let (dir, token) = (dir.display(), token.trim());
        let line =
            format!("--data-dir {dir} join --name ds4 --listen {listen} --token {token} {peer}");
        let words: Vec<_> = line.split(' ').collect();
        let refusal = cluster.client.run(&binary.display().to_string(), &words).unwrap_err();
        assert!(refusal.to_string().contains(why), "{refusal}");
    }
    Ok(())
}
