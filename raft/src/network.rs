//! openraft's messages between nodes, over gRPC.

mod ask;
mod channels;
mod client;
mod parcel;
mod server;
mod wire;

pub(crate) use ask::{Place, whom_do_you_follow};
pub use channels::{ChannelError, Channels, Connections, Way, over, tuned};
pub(crate) use channels::{Lane, Peers};
pub(crate) use client::Network;
pub(crate) use parcel::{Inbox, Pace, Parcel};
pub(crate) use server::Served;
pub use server::{Caller, RaftService, server_builder};
