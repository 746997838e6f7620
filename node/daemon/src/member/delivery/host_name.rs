//! This host's full name, as `hostname -f` prints it. Many relays refuse a mail without it.

use std::net::IpAddr;
use std::time::Duration;

use dns_lookup::{AddrInfoHints, get_hostname, getaddrinfo};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// How long the first lookup is awaited, and how long the others. The resolver may be behind a VIP.
const FIRST_WITHIN: Duration = Duration::from_secs(2);
const AGAIN_WITHIN: Duration = Duration::from_millis(100);

/// All clones share the last known name.
#[derive(Clone, Default)]
pub(super) struct HostName {
    known: watch::Sender<Option<String>>,
    was_awaited: watch::Sender<bool>,
}

impl HostName {
    /// `None` if the host has no name with a domain.
    pub(super) async fn get(&self) -> Option<String> {
        let known = self.known.clone();
        let limit = if *self.was_awaited.borrow() { AGAIN_WITHIN } else { FIRST_WITHIN };
        // An answer that comes too late for this mail serves the next.
        let lookup = spawn_blocking(move || look_up().map(|name| known.send_replace(Some(name))));
        drop(timeout(limit, lookup).await);
        self.was_awaited.send_replace(true);
        self.known.borrow().clone()
    }
}

fn look_up() -> Option<String> {
    let own = get_hostname().ok()?;
    let hints = AddrInfoHints { flags: libc::AI_CANONNAME, ..AddrInfoHints::default() };
    let found = getaddrinfo(Some(&own), None, Some(hints)).ok();
    let canonical = found.and_then(|mut all| all.next()?.ok()?.canonname);
    canonical.into_iter().chain([own]).find(|name| is_full(name))
}

fn is_full(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    name.contains('.')
        && name.split('.').all(is_label)
        && !name.starts_with("localhost")
        && name.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_domain_is_full() {
        assert!(is_full("ds-1.example.org"));
        for name in ["ds1", "localhost.localdomain", "192.0.2.1", "a..org", "a b.org"] {
            assert!(!is_full(name), "{name}");
        }
    }
}
