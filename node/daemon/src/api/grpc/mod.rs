//! The gRPC services: for other members, for machines that join with a token, and for clients.
//!
//! [`transport`] accepts and authorizes a call, and [`control`] dispatches it to a handler in
//! [`config`], [`maintenance`], [`members`], [`status`] or [`timing`]. A handler that needs the
//! leader reaches it through [`forwarding`].

pub mod config;
pub(crate) mod control;
mod events;
pub(crate) mod forwarding;
mod maintenance;
pub(crate) mod members;
mod status;
pub mod transport;
pub(super) mod wait;

// The command line shares limits, checks and the editing code with the daemon.
pub use config::checks::backends;
pub use config::edit;
pub use config::plan::refusal;
pub use transport::serve;

pub(super) type Reply<T> = tonic::Result<tonic::Response<T>>;
