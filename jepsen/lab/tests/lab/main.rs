//! The lab itself: its wiring, its observer, its peers and its virtual machine.

mod judge;
mod keepalived;
mod lasting;
mod vm;
mod wiring;
