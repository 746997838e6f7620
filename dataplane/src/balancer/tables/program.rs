//! Runs the program `nft`.

use std::io;
use std::process::Command;

use crate::host::run::{LIMIT, run};

/// Why nftables can't be used.
#[derive(Debug, thiserror::Error)]
pub enum NftError {
    #[error(
        "load balancing uses nftables here, but the program nft is missing; install the package \
         nftables"
    )]
    Missing,
    #[error("cannot run nft: {0}")]
    Run(#[source] io::Error),
    #[error("nft failed: {0}")]
    Refused(String),
    #[error("cannot read the nftables rules: {0}")]
    Netlink(#[from] io::Error),
    #[error("another program keeps changing the nftables table {0}")]
    Disturbed(&'static str),
}

/// A longer script gets more time. This many bytes take less than a second on an idle machine.
const BYTES_PER_LIMIT: usize = 2 << 20;

/// The tables of the family `inet`, with their chains. For `list tables`, `nft` 1.0.6 reads all rules,
/// which takes seconds with thousands of services.
pub(crate) fn list_chains() -> Result<String, NftError> {
    nft(&["list", "chains", "inet"], "")
}

/// Runs `nft`, and returns its output.
pub(crate) fn nft(arguments: &[&str], input: &str) -> Result<String, NftError> {
    let limit = LIMIT * u32::try_from(input.len() / BYTES_PER_LIMIT + 1).unwrap_or(1);
    let output = run(Command::new("nft").args(arguments), input, limit).map_err(|error| {
        let missing = error.kind() == io::ErrorKind::NotFound;
        if missing { NftError::Missing } else { NftError::Run(error) }
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let first = stderr.lines().find(|line| !line.trim().is_empty()).unwrap_or("no error message");
    Err(NftError::Refused(first.trim().to_owned()))
}
