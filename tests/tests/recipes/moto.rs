//! The emulator moto accepts the requests to AWS: their form, their signatures, and the actions
//! that the manual's policy allows.

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_lab::Program;
use leasehold_lab::cluster::Cluster;
use leasehold_tests::cloud::{GATEWAY, Kind, Network, plan};
use leasehold_tests::{examples, root};

#[test]
fn moto_moves_each_kind_of_address() -> Result<()> {
    let cluster = Cluster::start(&plan()?)?;
    let network = Network::new(&cluster, false)?;
    let moto = Program::new("moto", root().join("target/moto/bin/python"))
        .arg(root().join("tests/data/aws.py"))
        .args([GATEWAY, &examples("recipes/aws.md", "json")[0]])
        .start(&network.gateway)
        .context("starting moto, which `sh .ci/setup/programs moto` installs")?;
    let ready = moto.wait_for_line("ready ", Duration::from_secs(180))?;
    let ids: Vec<_> = ready.split(' ').collect();
    let ask = |path: &str| {
        cluster
            .client
            .run("curl", &["-sf", "--noproxy", "*", &format!("http://{GATEWAY}/test/{path}")])
    };
    for (kind, name) in
        [(Kind::AwsPrivate, "Private"), (Kind::AwsElastic, "Elastic"), (Kind::AwsRoute, "Route")]
    {
        ask(&format!("allow/{name}"))?;
        let config = kind
            .example()
            .replace(&format!("https://{GATEWAY}"), &format!("http://{GATEWAY}:5000"))
            .replace("eipalloc-0123456789abcdef0", ids[1])
            .replace("rtb-0123456789abcdef0", ids[2])
            .replace("instance.web", &format!("instance.{name}"));
        cluster.apply("toml", &config)?;
        cluster.settled(name)?;
        for director in ["ds2", "ds1"] {
            cluster.eventually_prints(0, &["wait", "--timeout", "1s"], "OK: ")?;
            cluster.cli(0, &["move", name, "--to", director])?;
            let owners = || ask(&format!("owners/{name}")).unwrap_or_default();
            cluster.eventually(name, owners, |owners| owners.contains(director))?;
            cluster.eventually_prints(0, &["health"], "OK: ")?;
        }
    }
    ask("spoil/key")?;
    ask("allow/Private")?;
    cluster.eventually_prints(
        0,
        &["status"],
        "AWS answers DescribeRouteTables with AuthFailure",
    )?;
    Ok(())
}
