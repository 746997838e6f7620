//! Debian's exim as a real mail server. It sends a two-line banner, and rejects clients that send
//! `HELO bad.example.com`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;

use nix::unistd::{User, chown};

use crate::{Host, LabError, Process, Program, Result, Scratch, until};

const PORT: u16 = 25;
/// The user that exim runs as after binding its port. This user must own exim's directory.
const USER: &str = "Debian-exim";
const START_LIMIT: Duration = Duration::from_secs(20);

/// A mail server on port 25 of a host. Dropping it stops exim and removes its files.
#[derive(Debug)]
pub struct Exim {
    process: Process,
    _directory: Scratch,
}

impl Exim {
    /// Starts exim and waits until it has answered a `HELO`. The first answer can take seconds.
    pub fn start(host: &Host) -> Result<Exim> {
        let directory = Scratch::new()?;
        let file = directory.join("exim.conf");
        fs::write(&file, config(&directory))
            .map_err(LabError::system(file.display().to_string()))?;
        let user = User::from_name(USER).ok().flatten();
        let user = user.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::NotFound));
        let user = user.map_err(LabError::system(format!(
            "looking up the user {USER} (from the package exim4)"
        )))?;
        chown(&*directory, Some(user.uid), Some(user.gid))
            .map_err(std::io::Error::from)
            .map_err(LabError::system(directory.display().to_string()))?;
        let process = Program::new(&format!("exim in {}", host.label()), "exim4")
            .arg("-bdf")
            .arg("-C")
            .arg(&file)
            .arg("-oP")
            .arg(directory.join("pid"))
            .start(host)?;
        let exim = Exim { process, _directory: directory };
        until("exim to answer", START_LIMIT, || host.enter(greet).ok().flatten())?;
        Ok(exim)
    }

    /// The running exim process.
    pub fn process(&self) -> &Process {
        &self.process
    }
}

fn greet() -> Option<()> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, PORT)).ok()?;
    stream.set_read_timeout(Some(START_LIMIT)).ok()?;
    let mut lines = BufReader::new(&stream).lines().map_while(std::io::Result::ok);
    lines.find(|line| line.starts_with("220 "))?;
    (&stream).write_all(b"HELO lab.example.com\r\n").ok()?;
    lines.next()?.starts_with("250 ").then_some(())
}

/// The text of exim.conf. DNS and ident lookups are off, so exim replies without a resolver.
fn config(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "primary_hostname = mx.example.com\nspool_directory = {directory}\n\
         log_file_path = {directory}/%slog\ndaemon_smtp_ports = {PORT}\ntls_advertise_hosts =\n\
         host_lookup =\nrfc1413_hosts =\nkeep_environment =\n\
         smtp_banner = mx.example.com ESMTP\\nready\nacl_smtp_helo = helo\nbegin acl\nhelo:\n  \
         deny message = not you\n       \
         condition = ${{if eq{{$sender_helo_name}}{{bad.example.com}}}}\n  accept\n"
    )
}
