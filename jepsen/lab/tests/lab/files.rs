//! Each host has its own `/run`, `/etc` and `/var/lib`, and can run a program without privileges.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, Program, Result, Scratch};

#[test]
fn what_a_host_writes_is_seen_only_there() -> Result<()> {
    let (host, other) = (Host::new("ds1")?, Host::new("ds2")?);
    for directory in ["/run", "/etc", "/var/lib"] {
        let path = format!("{directory}/{}", host.namespace());
        assert!(Program::new("touch", "touch").arg(&path).start(&host)?.wait(SOON)?.success());
        host.run("test", &["-e", &path])?;
        other.run("test", &["!", "-e", &path])?;
        assert!(host.file(&path).exists() && !Path::new(&path).exists());
    }
    let users = host.file("/etc/passwd");
    assert!(users.exists());
    drop(host);
    assert!(!users.exists());
    Ok(())
}

#[test]
fn another_user_runs_a_program_from_a_closed_directory_and_cannot_write_to_run() -> Result<()> {
    let (host, closed) = (Host::new("w1")?, Scratch::new()?);
    let program = closed.join("mkdir").display().to_string();
    host.run("cp", &["/bin/mkdir", &program])?;
    fs::set_permissions(&*closed, fs::Permissions::from_mode(0o700)).expect("its mode");
    let mkdir = Program::new("mkdir", program).arg("/run/leasehold").env("LC_ALL", "C");
    let mkdir = mkdir.user(65534).start(&host)?;
    mkdir.wait_for_line("'/run/leasehold': Permission denied", SOON).map(drop)
}
