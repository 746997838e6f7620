//! The interfaces for operators and their tools: HTTP, metrics and gRPC.
//!
//! The modules are layered as in `lib.rs`: a module uses only the modules listed below it.

pub(crate) mod http;

pub(crate) mod metrics;

pub mod grpc;
