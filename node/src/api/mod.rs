//! The interfaces for operators and their tools: gRPC, HTTP and metrics. A module may import only
//! the modules that are declared after it.

pub(crate) mod http;

pub(crate) mod metrics;

pub(crate) mod grpc;
