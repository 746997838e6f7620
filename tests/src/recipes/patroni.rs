//! PostgreSQL with Patroni on both directors, and etcd on the witness.

use std::time::Duration;

use leasehold_lab::{Process, Result};

use super::RecipeHosts;

const ETCD: &str = "192.168.1.183:2379";
const CONFIG: &str = "/etc/patroni/config.yml";

impl RecipeHosts {
    /// Waits until the first director has the primary, and the second its replica. A later promotion
    /// begins `promotion_delay` after Patroni has got the leader lock.
    pub fn start_patroni(&self, promotion_delay: Duration) {
        let settings = format!(
            "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\nETCD_ADVERTISE_CLIENT_URLS=http://{ETCD}\n"
        );
        self.host(2).write("/etc/default/etcd", &settings);
        self.host(2).run("systemctl enable --now etcd");
        for (director, role) in ["primary", "replica"].into_iter().enumerate() {
            let host = self.host(director);
            host.write(CONFIG, &self.patroni_config(director, promotion_delay));
            host.run("systemctl enable --now patroni");
            host.wait_for(&role_request(role));
        }
    }

    pub fn has_patroni_role(&self, director: usize, role: &str) -> bool {
        self.host(director).attempt(&role_request(role)).succeeded
    }

    /// Begins to make the second director the primary.
    pub fn begin_switchover(&self) -> Result<Process> {
        self.host(0).spawn(&format!("patronictl -c {CONFIG} switchover --force --candidate ds2"))
    }

    fn patroni_config(&self, director: usize, promotion_delay: Duration) -> String {
        let name = self.host(director).name();
        let address = format!("192.168.1.{}", 181 + director);
        let of_page = self.page.blocks("yaml")[0]
            .replace("restapi:", &format!("restapi:\n  connect_address: {address}:8008"));
        let delay = promotion_delay.as_secs_f64();
        format!(
            "{of_page}  connect_address: {address}:5432
  data_dir: /var/lib/postgresql/data
  pre_promote: sleep {delay}
  bin_dir: /usr/lib/postgresql/15/bin
  authentication: {{superuser: {{username: postgres}}, replication: {{username: postgres}}}}
  pg_hba: [local all all trust, host all all all trust, host replication all all trust]
scope: lab
name: {name}
etcd3: {{host: '{ETCD}'}}
watchdog: {{mode: 'off'}}
bootstrap: {{dcs: {{ttl: 20, loop_wait: 1, retry_timeout: 8}}}}
"
        )
    }
}

fn role_request(role: &str) -> String {
    format!("curl -sf -m 2 http://127.0.0.1:8008/{role}")
}
