//! Parses and formats SMTP servers and mail addresses.

use std::net::{IpAddr, SocketAddr};

use leasehold_model::SmtpServer;

/// Parses `HOST`, `HOST:PORT`, `fd00::1` or `[fd00::1]:25`.
pub(crate) fn server(text: &str) -> Option<SmtpServer> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(SmtpServer::Address(SocketAddr::new(address, SmtpServer::PORT)));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, SmtpServer::PORT),
    };
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    match inner {
        Some(inner) => {
            let address: IpAddr = inner.parse().ok()?;
            Some(SmtpServer::Address(SocketAddr::new(address, port)))
        }
        None => is_host(host).then(|| SmtpServer::new(host, port)),
    }
}

pub(crate) fn write_server(server: &SmtpServer) -> String {
    let (host, bracketed, port) = match server {
        SmtpServer::Address(SocketAddr::V4(v4)) => {
            (v4.ip().to_string(), v4.ip().to_string(), v4.port())
        }
        SmtpServer::Address(SocketAddr::V6(v6)) => {
            (v6.ip().to_string(), format!("[{}]", v6.ip()), v6.port())
        }
        SmtpServer::Name { host, port } => (host.clone(), host.clone(), *port),
    };
    if port == SmtpServer::PORT { host } else { format!("{bracketed}:{port}") }
}

/// Whether `text` could be a DNS host name.
pub(crate) fn is_host(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !text.is_empty() && text.len() <= 253 && text.chars().all(plain) && !text.starts_with('.')
}

/// Whether `text` is a single word of the form `user@host`.
pub(crate) fn is_address(text: &str) -> bool {
    let odd = |c: char| c.is_whitespace() || c.is_control() || "<>,;\"".contains(c);
    match text.split_once('@') {
        Some((who, host)) => !who.is_empty() && is_host(host) && !text.contains(odd),
        None => false,
    }
}
