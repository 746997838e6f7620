//! What this member knows of the cluster and of itself, for calls, metrics, the page and alerts.
//! Start reading at [`view`].

mod checks;
mod explain;
mod failover_preview;
mod health;
pub(super) mod holder_views;
pub mod host_report;
pub(super) mod kernel_table;
mod outages;
pub(crate) mod state_dump;
pub(crate) mod view;
pub(crate) mod virtual_servers;
