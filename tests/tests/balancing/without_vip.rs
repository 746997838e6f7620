//! A DR real server that passes its checks, but lacks the VIP.

use leasehold_lab::Result;
use leasehold_lab::cluster::{Cluster, instance};
use leasehold_lab::site::{LATER, Mode, RealServer, ask, ask_often, plan};
use leasehold_lab::vm::with_module;

const VIP: &str = "192.168.1.100";

#[test]
fn a_server_without_the_vip_is_named_until_it_has_it_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let cluster = Cluster::start(&plan("192.168.1.0/24", "eth0")?)?;
        let _sound = RealServer::start(&cluster.lan, "rs1", 8, VIP, Mode::Direct)?;
        let rebooted = RealServer::start(&cluster.lan, "rs2", 9, VIP, Mode::Direct)?;
        let config = format!(
            "{}[[virtual_server]]\naddress = \"{VIP}:80\"\nlb_kind = \"DR\"\nlb_algo = \"rr\"\n\
             real_server = [{{ address = \"192.168.1.8:80\" }}, {{ address = \"192.168.1.9:80\" }}]\n",
            instance("VI_1", 51, &[VIP.parse().expect("an address")])
        );
        cluster.apply("toml", &config)?;
        let standby = (cluster.settled("VI_1")? + 1) % cluster.nodes().len();
        ask_often(&cluster.client, VIP, 6)?;
        let warning_after_a_request = || {
            ask(&cluster.client, VIP);
            let status = cluster.cli(standby, &["status"]).ok()?;
            Some(status.lines().find(|line| line.contains("lacks that VIP")).map(str::to_owned))
        };

        rebooted.host.ip(&format!("addr del {VIP}/32 dev lo"))?;
        let warning = cluster.wait_longer_for("a warning", LATER, || warning_after_a_request()?)?;
        let remedy = format!("realserver up --vip {VIP} --mode dr --persist` on 192.168.1.9");
        assert!(warning.contains(&remedy) && !warning.contains("more like it"), "{warning}");

        rebooted.host.ip(&format!("addr add {VIP}/32 dev lo"))?;
        cluster.wait_longer_for("the warning's end", LATER, || {
            warning_after_a_request()?.is_none().then_some(())
        })
    })
}
