//! Tests of the lab itself: its network, observer, third-party servers and virtual machine.

mod judge;
mod keepalived;
mod lasting;
mod vm;
mod wiring;
