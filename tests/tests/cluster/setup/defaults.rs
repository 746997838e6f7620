//! `init` and `join` find the host's name and address.

use leasehold_lab::Result;
use leasehold_tests::booted::BootedHosts;
use leasehold_tests::example;

#[test]
fn the_line_that_token_create_shows_joins_another_host() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 ds3")?;
    site.install("ds1 ds2 ds3");
    for name in ["ds1", "ds2", "ds3"] {
        site.on(name, "ip link add other up type bridge; ip link add port up master other type veth; ip link set veth0 up");
    }
    let [first, further] = ["leasehold init", "leasehold join"]
        .map(|command| example("reference/cluster-file.md", "sh", command));
    let token = site
        .on("ds1", &first.replace("leasehold token", "leasehold wait >/dev/null; leasehold token"));
    assert!(token.starts_with("ds1 is member 1") && !token.contains("join"), "{token}");
    site.on("ds2", &further.replace("TOKEN", token.lines().last().expect("a token")));

    site.on("ds3", "ip address add 10.0.0.3/24 dev other");
    let refusal = site.on("ds3", "! leasehold init");
    assert!(refusal.contains("192.168.1.183, 10.0.0.3; choose with --listen"), "{refusal}");
    let shown = site.run("ssh -tt ds1 leasehold token create </dev/null");
    let line =
        shown.lines().find(|line| line.contains("leasehold join")).expect("the line to paste");
    site.on("ds3", &format!("{}; systemctl enable --now leasehold", line.trim()));

    let members = site.on("ds1", "leasehold wait; leasehold init; leasehold member list");
    for words in ["nothing changed", "ds2", "192.168.1.182:7400", "ds3", "192.168.1.183:7400"] {
        assert!(members.contains(words), "{members}");
    }
    Ok(())
}
