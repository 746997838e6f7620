//! A VIP that follows PostgreSQL's primary through a switchover and a failover.

use std::time::Duration;

use leasehold_lab::{Process, Program, Result};

use crate::recipe::Recipe;

/// Enough for initdb, a base backup, or Patroni's ttl.
const SLOW: Duration = Duration::from_secs(120);
const ETCD: &str = "192.168.1.183:2379";

fn start_patroni(recipe: &Recipe, director: usize) -> Result<Process> {
    let (name, ip, folder) =
        (format!("pg{director}"), format!("192.168.1.{}", 181 + director), recipe.folder.display());
    let of_page = recipe.blocks("yaml")[0]
        .replace("restapi:", &format!("restapi:\n  connect_address: {ip}:8008"));
    let text = format!(
        "{of_page}  connect_address: {ip}:5432
  data_dir: {folder}/{name}
  pgpass: {folder}/{name}.pass
  bin_dir: /usr/lib/postgresql/15/bin
  authentication: {{superuser: {{username: postgres}}, replication: {{username: postgres}}}}
  parameters: {{unix_socket_directories: '', fsync: 'off', dynamic_shared_memory_type: mmap}}
  pg_hba: [host all all all trust, host replication all all trust]
scope: lab
name: {name}
etcd3: {{host: '{ETCD}'}}
watchdog: {{mode: 'off'}}
bootstrap: {{dcs: {{ttl: 20, loop_wait: 1, retry_timeout: 8}}, initdb: [no-sync]}}
"
    );
    // PostgreSQL detaches itself, but dies with its PID namespace.
    let program = Program::new(&name, "unshare")
        .args(["--pid", "--ipc", "--kill-child", "--mount-proc"])
        .args([
            "setpriv",
            "--pdeathsig=keep",
            "--reuid=postgres",
            "--regid=postgres",
            "--clear-groups",
            "--reset-env",
            "patroni",
        ]);
    program
        .arg(recipe.write(&format!("{name}.yml"), &text))
        .directory(&*recipe.folder)
        .start(&recipe.cluster.nodes()[director].host)
}

/// Sends requests until `director` serves as the primary and the other server is as `is_done` wants.
/// No request may reach a replica.
fn follow(recipe: &Recipe, director: usize, is_done: impl Fn() -> bool) -> Result<()> {
    recipe.cluster.wait_longer_for("the primary", SLOW, || {
        let holder = recipe.cluster.holder("primary");
        assert_eq!(recipe.request().ok()?.trim(), "f", "a request reached a replica");
        (holder == Some(director) && is_done()).then_some(())
    })
}

#[test]
fn the_vip_follows_the_primary() -> Result<()> {
    let recipe = Recipe::start("patroni", "primary")?;
    let (cluster, url) = (&recipe.cluster, format!("http://{ETCD}"));
    let etcd = Program::new("etcd", "etcd").args([
        "--listen-client-urls",
        &url,
        "--advertise-client-urls",
        &url,
        "--data-dir",
    ]);
    let etcd = etcd.arg(recipe.folder.join("etcd")).start(&cluster.nodes()[2].host)?;
    etcd.wait_for_line("ready to serve", SLOW)?;
    let is_replica = |director: usize| {
        cluster.nodes()[director]
            .host
            .run("curl", &["-sf", "-m", "2", "http://127.0.0.1:8008/replica"])
            .is_ok()
    };
    let _first = start_patroni(&recipe, 0)?;
    follow(&recipe, 0, || true)?;
    let second = start_patroni(&recipe, 1)?;
    follow(&recipe, 0, || is_replica(1))?;
    recipe.wait_for_verdict("OK")?;

    let switchover =
        Program::new("patronictl", "patronictl").arg("-c").arg(recipe.folder.join("pg0.yml"));
    let _switchover =
        switchover.args(["switchover", "--force", "--candidate", "pg1"]).start(&cluster.client)?;
    follow(&recipe, 1, || is_replica(0))?;

    second.kill_tree()?;
    follow(&recipe, 0, || true)?;
    recipe.wait_for_verdict("DEGRADED")?;
    recipe.assert_one_answerer()
}
