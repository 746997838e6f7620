//! The tasks of every member, director or witness: they maintain its address,
//! certificate and disk reserve, record its events, watch its capacity, and try the VIPs.

pub(crate) mod address;
pub mod arbiter;
pub(crate) mod capacity;
pub(crate) mod certificate;
pub(crate) mod client_probes;
pub(crate) mod clones;
pub mod cluster_file;
pub(crate) mod data_dir;
pub(crate) mod datagrams;
pub(crate) mod delivery;
pub mod dial;
pub(crate) mod disk_space;
pub(crate) mod dns;
pub(crate) mod events;
pub(crate) mod incarnation;
pub(crate) mod introduction;
pub(crate) mod listen;
pub(crate) mod old_members;
pub(crate) mod outages;
pub mod own_address;
pub mod refused_file;
pub mod saved_outages;
pub mod secret;
pub mod timing;
