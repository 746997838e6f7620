//! What operators and their tools talk to. The modules are ranked as in `main.rs`.

pub(crate) mod http;

pub(crate) mod metrics;

pub(crate) mod grpc;
