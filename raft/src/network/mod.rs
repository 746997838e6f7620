//! openraft's messages between nodes, over gRPC.

mod channels;
mod client;
mod leader_query;
pub(crate) mod log_copy;
mod server;
mod signatures;
mod stand_in;
mod upload;
pub(crate) mod wire;

pub use channels::{ChannelError, Channels, Connections, Transport, into_transport, tuned};
pub(crate) use channels::{Lane, Peers};
pub(crate) use client::Network;
pub(crate) use leader_query::{LeaderReply, query_leader};
pub use log_copy::fetch_state;
pub(crate) use log_copy::{LogRequest, serve_log};
pub(crate) use server::RaftHandler;
pub use server::{CallerLookup, RaftService, server_builder};
pub(crate) use signatures::Signatures;
pub(crate) use stand_in::SpareVoter;
pub(crate) use upload::{ChunkedUpload, Inbox, Pace};
