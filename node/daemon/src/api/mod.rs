//! The interfaces for operators and their tools: HTTP, metrics, gRPC and alerts.
//!
//! The modules are layered as in `lib.rs`: a module uses only the modules listed below it.

pub(crate) mod http;

pub(crate) mod metrics;

pub mod grpc;

pub(crate) mod alerts;
pub(crate) mod timing;

pub mod status;

pub(crate) mod peers;
mod propose;

pub mod errors;
pub mod limits;
