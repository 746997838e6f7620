//! The gRPC services: for other members, for machines that join with a token, and for clients.
//!
//! [`transport`] accepts and authorizes a call, and [`control`] dispatches it to a handler in
//! [`alerts`], [`config`], [`events`], [`maintenance`], [`members`], [`status`] or [`timing`].
//! A handler that needs the leader reaches it through [`forwarding`].

mod alerts;
pub mod config;
pub(crate) mod control;
mod events;
pub(crate) mod forwarding;
mod maintenance;
pub(crate) mod members;
mod status;
mod timing;
pub mod transport;
mod wait;

// The command line shares limits, checks and the editing code with the daemon.
pub use config::edit;
pub use config::history::export;
pub use config::safeguards::{REMEDY, refusal, with_current_remedy};
pub use transport::serve;

type Reply<T> = tonic::Result<tonic::Response<T>>;
