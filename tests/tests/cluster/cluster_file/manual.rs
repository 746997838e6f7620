//! Runs the manual's commands to add a VIP, revert it, confirm it, and restore the whole cluster.

use std::fs;
use std::net::IpAddr;

use leasehold_lab::Result;
use leasehold_lab::cluster::SOON;
use leasehold_tests::examples;

use super::ListedHosts;

/// Runs `commands` on the first director, in the folder of its cluster file.
fn run(site: &ListedHosts, commands: &str) -> Result<String> {
    let (folder, binary) = (site.path(0, "").display().to_string(), &site.binary);
    let prelude =
        format!("cd {folder}; leasehold() {{ {binary} --data-dir {folder}data \"$@\"; }}");
    site.hosts[0].run("sh", &["-ec", &format!("{prelude}\n{commands}")])
}

#[test]
fn the_manuals_commands_add_a_vip_revert_it_and_restore_the_cluster() -> Result<()> {
    let (mut site, added) = (ListedHosts::new()?, IpAddr::from([192, 168, 1, 101]));
    (0..3).try_for_each(|host| site.start(host))?;
    let (old_cluster, _) = site.wait_until_ready(0)?;
    let file = site.path(0, "cluster.toml");
    let changing = examples("guides/changing.md", "sh");
    let read = || fs::read_to_string(&file).expect("the file");
    let first: serde_json::Value =
        serde_json::from_str(&site.cli(0, &["export", "--json"])?).expect("JSON");
    let [timing, instance] =
        ["guides/failover.md", "guides/changing.md"].map(|page| examples(page, "toml").remove(0));
    let edited = format!("{timing}{}{instance}", read());

    let new = site.path(0, "new.toml");
    fs::write(&new, &edited).expect("a file");
    let edit = |commands: &str| run(&site, &format!("export VISUAL='cp {new:?}'\n{commands}"));
    let roll_back = || {
        run(&site, &changing[1].replace("412", &first["revision"].to_string()))?;
        site.assert_waits(1, "1 of 1 instances served");
        run(&site, "VISUAL=true leasehold edit")
    };

    edit(&changing[0])?;
    site.assert_waits(1, "2 of 2 instances served");
    roll_back()?;
    assert!(!read().contains(&added.to_string()), "{}", read());

    edit(&changing[2])?;
    site.assert_waits(1, "2 of 2 instances served");
    roll_back()?;

    fs::write(&file, &edited).expect("the file");
    run(&site, &changing[3])?;

    run(&site, &examples("guides/recovery.md", "sh")[0])?;
    let backup = fs::read_to_string(site.path(0, "backup.toml")).expect("the backup");
    assert!(backup.contains("timing = \"3000ms\""), "{backup}");
    for host in 0..3 {
        site.stop_and_wipe(host)?;
        fs::write(site.path(host, "cluster.toml"), &backup).expect("the file");
    }
    (0..3).try_for_each(|host| site.start(host))?;
    assert_ne!(site.wait_until_ready(0)?.0, old_cluster);
    assert_eq!(site.cli(1, &["export", "--cluster"])?.trim(), backup.trim());
    site.lan.observe(&site.client, &[added])?.wait_for(added, None, SOON).map(drop)
}
