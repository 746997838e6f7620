//! The status page on a narrow screen.

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::peers::web::Web;
use leasehold_lab::{Host, Result, find_binary};
use leasehold_tests::Browser;

const INSTANCE: &str = "customer_portal_production_frankfurt";
const STANDBY: &str = "lb-frankfurt-production-02.example.org";

const CONFIGURATION: &str = r#"
[instance.customer_portal_production_frankfurt]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24"]
director.ds1.priority = 150
track_script = { check_the_customer_portals_backend = {} }

[instance.v6]
virtual_router_id = 52
interface = "eth0"
virtual_ipaddress = ["fd77:1234:5678:9abc:def0:1234:5678:100/64"]
director.ds1.priority = 150

[script.check_the_customer_portals_backend]
script = "/bin/true"
timeout_ms = 5000

[[virtual_server]]
address = "192.168.1.100:80"
real_server = [{ address = "192.168.1.184:80", check = [{ type = "tcp" }] }]

[[virtual_server]]
address = "[fd77:1234:5678:9abc:def0:1234:5678:100]:8443"
real_server = [
  { address = "[fd77:1234:5678:9abc:def0:1234:5678:11]:8443" },
  { address = "[fd77:1234:5678:9abc:def0:1234:5678:12]:8443", check = [{ type = "misc", script = "/bin/false" }] },
]
"#;

#[test]
fn long_names_and_ipv6_addresses_are_readable_in_every_table() -> Result<()> {
    let subnet6 = Some("fd77:1234:5678:9abc::/64");
    let mut cluster = Cluster::start(&Plan { directors: 2, subnet6, ..Plan::new(find_binary()?) })?;
    cluster.add(STANDBY, "director", "relaxed")?;
    cluster.wait_for_voters()?;
    for node in cluster.nodes() {
        node.host.sysctl("net.ipv4.ip_forward", "1")?;
        node.host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
    }
    let real = Host::new("web")?;
    cluster.lan.attach(&real, "eth0", 184)?;
    let _web = Web::start(&real)?;
    cluster.apply("toml", CONFIGURATION)?;
    cluster.wait_for("the first holder", |this| this.holder(INSTANCE).filter(|own| *own == 0))?;
    cluster.cli(0, &["move", INSTANCE, "--to", STANDBY])?;
    cluster.eventually_prints(0, &["status"], "[real_server_down]")?;

    let browser = Browser::open(&cluster.nodes()[0].host, None)?;
    let page = browser.wait_for_line(&format!("ds1 → {STANDBY}"), SOON * 4)?;
    assert!(page.starts_with("fits; only text; holder in sight; legible;"), "{page}");
    // A failed real server is no fault of the directors.
    assert!(
        page.split_once("MEMBERS").is_some_and(|(_, rest)| !rest.contains(" degraded ")),
        "{page}"
    );
    for text in ["0 active", "real_server_down", "portals_backend passed", "5678:12]:8443"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    browser.kill_tree()
}
