//! `leasehold migrate` on hosts that run keepalived, under a steady client.

mod acting_scripts;
mod client;
mod faults;
mod machine;
mod round_trip;
mod setup;
mod site;
