//! The interfaces for operators and their tools: HTTP, metrics and gRPC.
//!
//! The modules are ranked as in `main.rs`: each uses only those that are listed below it.

pub(crate) mod http;

pub(crate) mod metrics;

pub(crate) mod grpc;
