//! The dataplane against a real kernel, real packets and real servers.

mod bed;
mod check;
mod fence;
mod health;
mod health_http;
mod health_http_limit;
mod health_http_source;
mod hooks;
mod ipvs;
mod kernel;
mod macvlan;
mod nftables;
mod realserver;
mod route;
mod vrrp;
