//! PostgreSQL with Patroni on both directors, and etcd on the witness.

use std::time::Duration;

use leasehold_lab::{Process, Program, Result, until};

use super::Recipe;

const ETCD: &str = "192.168.1.183:2379";

pub struct Patroni {
    pub servers: Vec<Process>,
    _etcd: Process,
}

impl Patroni {
    /// Enough for initdb, a base backup, or Patroni's ttl.
    pub const SLOW: Duration = Duration::from_secs(120);

    /// Waits until the first director has the primary, and the second its replica. A later promotion
    /// begins `promotion_delay` after Patroni has got the leader lock.
    pub fn start(recipe: &Recipe, promotion_delay: Duration) -> Result<Self> {
        let arguments = format!(
            "--listen-client-urls http://{ETCD} --advertise-client-urls http://{ETCD} --data-dir"
        );
        let etcd = Program::new("etcd", "etcd")
            .args(arguments.split(' '))
            .arg(recipe.folder.join("etcd"))
            .start(recipe.host(2))?;
        etcd.wait_for_line("ready to serve", Self::SLOW)?;
        let mut servers = Vec::new();
        for (director, role) in ["primary", "replica"].into_iter().enumerate() {
            servers.push(start_patroni(recipe, director, promotion_delay)?);
            until(role, Self::SLOW, || Self::has_role(recipe, director, role).then_some(()))?;
        }
        Ok(Self { servers, _etcd: etcd })
    }

    pub fn has_role(recipe: &Recipe, director: usize, role: &str) -> bool {
        recipe
            .host(director)
            .run("curl", &["-sf", "-m", "2", &format!("http://127.0.0.1:8008/{role}")])
            .is_ok()
    }

    /// Begins to make the second director the primary.
    pub fn switch_over(recipe: &Recipe) -> Result<Process> {
        let program =
            Program::new("patronictl", "patronictl").arg("-c").arg(recipe.folder.join("pg0.yml"));
        program.args(["switchover", "--force", "--candidate", "pg1"]).start(&recipe.cluster.client)
    }
}

fn start_patroni(recipe: &Recipe, director: usize, promotion_delay: Duration) -> Result<Process> {
    let (name, ip, folder) =
        (format!("pg{director}"), format!("192.168.1.{}", 181 + director), recipe.folder.display());
    let of_page = recipe.blocks("yaml")[0]
        .replace("restapi:", &format!("restapi:\n  connect_address: {ip}:8008"));
    let delay = promotion_delay.as_secs_f64();
    let text = format!(
        "{of_page}  connect_address: {ip}:5432
  data_dir: {folder}/{name}
  pgpass: {folder}/{name}.pass
  pre_promote: sleep {delay}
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
