//! The testbed: hosts as network namespaces, faults between them, and an observer on the wire.
//!
//! This crate shares no code with Leasehold, not even an ARP codec, so that the observer cannot
//! share Leasehold's bugs. It removes only the processes, namespaces and BPF pins that it created.
//!
//! ```no_run
//! use std::time::Duration;
//! use leasehold_lab::{Lan, End, Host, Program, Returns, now_ns};
//!
//! # fn main() -> Result<(), leasehold_lab::LabError> {
//! let lan = Lan::new("service", "10.77.0.0/24", Some("fd77::/64"))?;
//! let (ds1, ds2, client) = (Host::new("ds1")?, Host::new("ds2")?, Host::new("client")?);
//! let port1 = lan.attach(&ds1, "eth0", 11)?;
//! lan.attach(&ds2, "eth0", 12)?;
//! lan.attach(&client, "eth0", 50)?;
//!
//! let vip = "10.77.0.100".parse().expect("an address");
//! let observer = lan.observe(&client, &[vip])?;
//! let daemon = Program::new("ds1", "/usr/local/bin/leasehold").arg("run").start(&ds1)?;
//! observer.wait_for(vip, Some(port1.mac), Duration::from_secs(5))?;
//!
//! let fault = now_ns();
//! daemon.kill_tree()?;
//! lan.link_down(&ds1, End::Bridge)?;
//! observer.wait_for_other(vip, port1.mac, Duration::from_secs(5))?;
//!
//! let seen = observer.stop()?;
//! assert_eq!(seen.duplicates(vip, Returns::AtMost(0)), []);
//! println!("{}", seen.outage(vip, fault).expect("an outage"));
//! # Ok(())
//! # }
//! ```

mod accepting;
#[cfg(feature = "full")]
pub mod balanced;
mod binary;
mod capture;
pub mod cluster;
#[cfg_attr(not(feature = "full"), path = "disk/absent.rs")]
pub mod disk;
mod error;
mod fault;
mod files;
pub mod flows;
mod host_state;
mod link;
#[cfg(feature = "full")]
pub mod load;
mod mac;
mod netns;
pub mod observer;
mod owner;
pub mod peers;
mod privileges;
mod process;
pub mod relay;
pub mod sandbox;
mod scratch;
#[cfg(feature = "full")]
pub mod site;
mod subnet;
mod sweep;
mod sys;
#[cfg(feature = "full")]
pub mod vm;
mod wait;
pub mod wall_clock;

pub use accepting::AcceptingProgram;
pub use binary::{find_binary, test_name, wrap_binary};
pub use error::LabError;
pub use fault::Traffic;
pub use host_state::HostState;
pub use link::{End, Lan, Port, PortSpec};
pub use mac::Mac;
pub use netns::Host;
pub use nix::sys::signal::Signal;
pub use observer::adverts::{Advert, AdvertWatch, Adverts};
pub use observer::grants::Grant;
pub use observer::observation::{Duplicate, DuplicateKind, Observation, Outage, ReplyRun, Returns};
pub use observer::syns::{Syn, SynWatch, Syns};
pub use observer::tap::{Carried, Frame};
pub use observer::{Observer, Settings};
pub use privileges::check_privileges;
pub use process::{Process, Program};
pub use scratch::Scratch;
pub use sweep::{PinDir, Swept, sweep};
pub use wait::{nanos, now_ns, until, until_right};

/// The result of a fallible lab function.
pub type Result<T> = std::result::Result<T, LabError>;
