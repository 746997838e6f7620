//! Debian's nginx as a real server. It serves its host's name and a slow download.

use std::fs;
use std::net::Ipv4Addr;

use crate::{Host, LabError, Process, Program, Result, Scratch};

/// The size of the download: a megabyte, sent at 64 KiB a second.
const BIG: usize = 1 << 20;
const RATE: &str = "64k";

/// A web server on port 80 of a host. Dropping it stops nginx and removes its files.
#[derive(Debug)]
pub struct Nginx {
    process: Process,
    _directory: Scratch,
}

impl Nginx {
    /// Starts nginx. `GET /` returns the host's label, and `GET /big` slowly returns a megabyte.
    pub fn start(host: &Host) -> Result<Nginx> {
        let directory = Scratch::new()?;
        let file = directory.join("nginx.conf");
        fs::create_dir_all(directory.join("logs"))
            .and_then(|()| fs::write(directory.join("index.html"), host.label()))
            .and_then(|()| fs::write(directory.join("big"), vec![b'x'; BIG]))
            .and_then(|()| fs::write(&file, config(&directory.display().to_string())))
            .map_err(LabError::system(file.display().to_string()))?;
        let process = Program::new(&format!("nginx in {}", host.label()), "nginx")
            .arg("-p")
            .arg(&*directory)
            .arg("-c")
            .arg(&file)
            .start(host)?;
        Ok(Nginx { process, _directory: directory })
    }

    /// The running nginx process.
    pub fn process(&self) -> &Process {
        &self.process
    }
}

/// A TLS proxy for plain HTTP servers, with a self-signed certificate. Stopped on drop.
#[derive(Debug)]
pub struct TlsFront {
    _process: Process,
    _directory: Scratch,
}

impl TlsFront {
    /// On each address, accepts TLS on port `tls` and proxies to port `plain`.
    pub fn start(host: &Host, addresses: &[Ipv4Addr], tls: u16, plain: u16) -> Result<TlsFront> {
        let directory = Scratch::new()?;
        let root = directory.display().to_string();
        let (key, certificate) = (format!("{root}/key"), format!("{root}/certificate"));
        let made = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "7", "-subj"];
        let files = ["/CN=lab", "-keyout", &key, "-out", &certificate];
        host.run("openssl", &[&made[..], &files].concat())?;
        let server_block = |address: &Ipv4Addr| {
            format!(
                "    server {{\n        listen {address}:{tls} ssl;\n        \
                 ssl_certificate {certificate};\n        ssl_certificate_key {key};\n        \
                 location / {{ proxy_pass http://{address}:{plain}; proxy_buffering off; }}\n    \
                 }}\n"
            )
        };
        let servers: String = addresses.iter().map(server_block).collect();
        let file = directory.join("nginx.conf");
        fs::write(&file, around(&root, &servers))
            .map_err(LabError::system(file.display().to_string()))?;
        let process = Program::new(&format!("TLS in {}", host.label()), "nginx")
            .arg("-p")
            .arg(&*directory)
            .arg("-c")
            .arg(&file)
            .start(host)?;
        Ok(TlsFront { _process: process, _directory: directory })
    }
}

fn config(directory: &str) -> String {
    let server = format!(
        "    server {{\n        listen 80;\n        listen [::]:80;\n        root {directory};\n        \
         location /big {{ limit_rate {RATE}; }}\n    }}\n"
    );
    around(directory, &server)
}

/// A complete nginx.conf with these `servers`. nginx runs as root, because other users may be
/// unable to read the directory.
fn around(directory: &str, servers: &str) -> String {
    format!(
        "daemon off;\nmaster_process off;\nuser root;\npid {directory}/pid;\nerror_log stderr;\n\
         events {{ worker_connections 4096; }}\n\
         http {{\n    access_log off;\n    default_type text/plain;\n    \
         client_body_temp_path {directory}/logs;\n    proxy_temp_path {directory}/logs;\n    \
         fastcgi_temp_path {directory}/logs;\n    uwsgi_temp_path {directory}/logs;\n    \
         scgi_temp_path {directory}/logs;\n{servers}}}\n"
    )
}
