//! Members try the VIPs of other members as a client would: the setting, and their report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{Check, Epoch, Instance, Network, Revision, SecretUrl, TrackEndpoint, Url};

/// How long a probe of a VIP waits for each reply. TCP repeats a lost SYN once in that time.
pub const CLIENT_TIMEOUT_MS: u32 = 2000;

/// The service that the other members try through an instance's VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ClientCheck {
    /// A TCP port of the first VIP.
    Port(u16),
    /// The URL of an [endpoint](TrackEndpoint), with a VIP as its host.
    Url(SecretUrl),
}

impl Instance {
    /// The endpoint that `client_check` stands for. `None` for a port without a VIP.
    #[must_use]
    pub fn client_endpoint(&self) -> Option<TrackEndpoint> {
        let url = match self.client_check.as_ref()? {
            ClientCheck::Port(port) => {
                &format!("tcp://{}", SocketAddr::new(self.vips().next()?.address, *port))
            }
            ClientCheck::Url(url) => url.reveal(),
        };
        Some(TrackEndpoint { timeout_ms: CLIENT_TIMEOUT_MS, ..TrackEndpoint::new(url) })
    }

    /// The address and the health check of `client_check`.
    #[must_use]
    pub fn client_probe(&self) -> Option<(SocketAddr, Check)> {
        let mut endpoint = self.client_endpoint()?;
        // A redirect is an answer to a client, unless it may come from a standby.
        if !self.follow_role {
            endpoint.page.status_code = vec![Url::WITH_REDIRECTS];
        }
        endpoint.check(&endpoint.url).ok()
    }
}

/// What a member sees as a client. Its size does not depend on the number of VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientView {
    /// The result of each `client_check` that the member can try, by its VIP.
    pub checks: BTreeMap<IpAddr, ClientCheckResult>,
    /// The revision that these checks are from. `None` without checks, and from earlier versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
    /// The networks in which a VIP has answered this member's pings.
    pub pinged: BTreeSet<Network>,
    /// The first few VIPs that do not answer them.
    pub unanswered: BTreeMap<IpAddr, UnansweredPings>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCheckResult {
    /// The lease that was tried.
    pub epoch: Epoch,
    /// Set once the check has failed for several seconds.
    pub failure: Option<ClientFailure>,
    /// The check has passed under this lease, and has not been found failing since.
    #[serde(default)]
    pub has_passed: bool,
    /// The check has passed under this lease for so long that a failure is a new fault.
    pub was_steady: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFailure {
    pub why: String,
    /// The VIP answers a ping, so the member's own path to it works.
    pub is_reachable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnansweredPings {
    pub epoch: Epoch,
    /// The VIP has answered this member before. Otherwise the network may just block pings.
    pub has_answered: bool,
}
