//! A whole cluster in one process. Leasehold's real consensus, store and lease protocol run on a
//! simulated clock, network, disk and kernel. One seed determines the whole run.

mod arbiter;
mod clock;
mod cloud;
mod command;
mod daemon;
mod disk;
mod host;
mod keepalived;
mod log;
mod nemesis;
mod network;
mod panics;
mod plant;
mod receiver;
mod shape;
mod simulation;
mod sys;
mod trace;
mod world;

pub use command::{Args, main};
pub use plant::Plant;
pub use shape::Shape;
pub use simulation::{Act, Outcome, Settings, run};
pub use world::Violation;
