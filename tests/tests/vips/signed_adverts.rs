//! `auth_hmac` between directors. Debian's keepalived is too old for it, so unit tests compare the
//! format with captured adverts.

use leasehold_lab::Result;
use leasehold_lab::cluster::instance;
use leasehold_tests::{Folder, INSTANCE, example, serving};

#[test]
fn adverts_wait_for_the_key_file_and_are_then_verified() -> Result<()> {
    let ((cluster, vip), folder) = (serving()?, Folder::writable());
    let setting = example("reference/network.md", "toml", "auth_hmac");
    cluster.apply(
        "toml",
        &(instance(INSTANCE, 88, &[vip])
            + &setting.replace("/etc/keepalived/keys", &folder.display().to_string())),
    )?;
    let holder = cluster.settled(INSTANCE)?;
    cluster.wait_for("the reason", |this| {
        this.cli(holder, &["status"]).ok().filter(|text| text.contains("cannot read key 1"))
    })?;

    let heard = || cluster.status((holder + 1) % 3)?["instances"][0]["vrrp"]["heard"].as_u64();
    // A director publishes its counters only periodically, so a new instance has none at first.
    let before = cluster.wait_for("a count", |_| heard())?;
    std::fs::write(folder.join("web"), format!("hex:{}\n", "5a".repeat(32))).expect("a file");
    cluster.wait_for("accepted adverts", |_| heard().filter(|count| *count > before + 4)).map(drop)
}
