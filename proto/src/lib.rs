//! The gRPC protocols: between members ([`peer`]), and from clients to a node ([`control`]).

pub use leasehold_model as model;

pub mod refusal;
mod secret;

/// The protocol between members, over mutual TLS.
#[allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated; the .proto files carry the comments"
)]
pub mod peer {
    include!("../generated/leasehold.peer.v1.rs");
}

/// The control API for clients, over the node's Unix socket, or over mutual TLS.
#[allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated; the .proto files carry the comments"
)]
pub mod control {
    include!("../generated/leasehold.control.v1.rs");

    /// This package's encoded `FileDescriptorSet`, for reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/control.bin");
}
