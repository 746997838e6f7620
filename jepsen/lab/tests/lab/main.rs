//! Tests of the lab itself: its network, observer, third-party servers and virtual machine.

mod files;
mod keepalived;
mod lasting;
mod observer;
mod vm;
mod wiring;
