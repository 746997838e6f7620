//! openraft's messages between nodes, over gRPC.

mod ask;
mod channels;
mod client;
mod server;
mod upload;
mod wire;

pub(crate) use ask::{Place, whom_do_you_follow};
pub use channels::{ChannelError, Channels, Connections, Transport, over, tuned};
pub(crate) use channels::{Lane, Peers};
pub(crate) use client::Network;
pub(crate) use server::Served;
pub use server::{Caller, RaftService, server_builder};
pub(crate) use upload::{ChunkedUpload, Inbox, Pace};
