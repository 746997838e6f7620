//! Decodes a daemon's status document.

use anyhow::Context;
use leasehold_node_core::observability::status::Status;

/// Every reader calls this function, so that the binary has one copy of the large decoder.
#[inline(never)]
pub fn decode(json: &str) -> anyhow::Result<Status> {
    serde_json::from_str(json).context("reading the daemon's status")
}
