//! Which director replies for a VIP, as clients see it: failovers, tracking, VRRP, routes and the
//! fence.

mod address_lifetime;
mod busy;
mod close;
mod coexistence;
mod connectivity;
mod failover;
mod half_broken;
mod host_changes;
mod leaving;
mod link_local;
mod member_traffic;
mod open_flows;
mod own_connections;
mod pace;
mod preemption;
mod renewals;
mod routed;
mod routes;
mod shared;
mod signed_adverts;
mod sync_group;
mod tracking;
mod vmac;
mod vrrp;
mod yielding;
