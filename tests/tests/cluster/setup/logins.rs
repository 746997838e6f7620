//! `setup` with the ssh and sudo settings of real sites.

use leasehold_lab::Result;
use leasehold_tests::booted::BootedHosts;

use super::refusals::assert_refused;
use super::{THREE, run_within_a_minute};

#[test]
fn a_shared_connection_and_a_slow_login_work_and_the_advice_fits_the_fault() -> Result<()> {
    let site = BootedHosts::start("ds1 ds2 ds3")?;
    let command = THREE.replace("--yes", "--dry-run");
    let shared = "Host ds2 ds3\nProxyJump ds1\nHost *\nControlPath /run/%C\nControlMaster auto\n";
    site.desk.write("/root/.ssh/config", shared);
    site.on("ds2", "sed -i '1i account required pam_exec.so quiet /bin/sleep 21' /etc/pam.d/sshd");
    run_within_a_minute(&site, &command);
    site.on("ds2", "sed -i 1d /etc/pam.d/sshd");
    site.run("rm /root/.ssh/config");

    site.on("ds3", "mount -o bind,ro /usr /usr");
    assert_refused(&site, &command, "ds3: /usr is read-only");
    site.run("ssh-keygen -q -t ed25519 -N '' -f other; echo ds1 $(cat other.pub) >/etc/ssh/ssh_known_hosts");
    let changed = site.attempt(&command);
    assert!(
        !changed.succeeded && changed.text.contains("IDENTIFICATION HAS CHANGED"),
        "{changed:?}"
    );
    let under_sudo = site.attempt(&format!("su admin -c 'sudo {command}'"));
    assert!(under_sudo.text.trim_end().ends_with("without sudo"), "{under_sudo:?}");
    Ok(())
}
