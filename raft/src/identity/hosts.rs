//! The last known addresses of members that are known by name. The resolver may be behind a VIP, so
//! a member must find its peers without DNS.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type Table = BTreeMap<String, Vec<SocketAddr>>;

/// Maps `host:port` to socket addresses. Clones share the table.
#[derive(Clone, Debug, Default)]
pub struct HostAddresses(Arc<Mutex<Table>>);

impl HostAddresses {
    /// A damaged file counts as empty, because DNS can fill the table again.
    pub(super) fn parse(json: &[u8]) -> Self {
        Self(Arc::new(Mutex::new(serde_json::from_slice(json).unwrap_or_default())))
    }

    #[must_use]
    pub fn to_text(&self) -> String {
        serde_json::json!(*self.table()).to_string()
    }

    /// The addresses of `host`, which may be an IP address with a port.
    #[must_use]
    pub fn get(&self, host: &str) -> Option<Vec<SocketAddr>> {
        host.parse().ok().map(|socket| vec![socket]).or_else(|| self.table().get(host).cloned())
    }

    pub fn insert(&self, host: &str, addresses: Vec<SocketAddr>) {
        self.table().insert(host.to_owned(), addresses);
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
