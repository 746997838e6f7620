//! What a member does on its own host: it serves VIPs, watches its network and its services, and
//! runs notifications.

pub mod check_certificates;
pub mod client_probes;
pub mod copies;
pub mod departures;
pub mod displacements;
pub mod gateways;
pub mod hello;
pub mod notify;
pub mod other_clusters;
pub mod sent_probes;
pub mod serving;
pub mod source_vips;
pub mod tickles;
pub mod tracking;
pub mod yielding;
