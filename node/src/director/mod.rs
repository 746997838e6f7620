//! What a director does: it holds leases, binds VIPs, balances, checks and notifies. Each folder
//! but `script` is one thread, or the guard process. The modules are ranked as in `main.rs`.

pub(crate) mod connectivity;
pub(crate) mod health;
pub(crate) mod lease;

pub(crate) mod guard;
pub(crate) mod handover;
pub(crate) mod kernel;
pub(crate) mod notify;
pub(crate) mod services;
pub(crate) mod tracking;
pub(crate) mod vrrp;

pub(crate) mod adverts;
pub(crate) mod leftovers;
pub(crate) mod script;
