//! The limits of a call, which servers and clients share.

use std::time::Duration;

/// The size limit of a message. A configuration with 16384 VIPs fits easily.
pub const MESSAGE_LIMIT: usize = 32 * 1024 * 1024;

/// The timeout of a call: enough to replicate the largest configuration over a slow link.
pub const LONGEST_CALL: Duration = Duration::from_secs(600);
