//! Fixtures that the end-to-end tests in `tests/` share.

pub mod booted;
mod browser;
pub mod cloud;
pub mod emulator;
mod folder;
pub mod http;
mod nftables;
mod outage;
pub mod recipes;
mod sample;
mod wait;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Result, find_binary};
use serde_json::Value;

pub use browser::Browser;
pub use folder::{Folder, next};
pub use nftables::{with_ipvs_and_nftables, wrap_nft};
pub use outage::{assert_outages_below, longest_outage, proven_ms, wait_for_recorded_outage};
pub use sample::Sample;
pub use wait::eventually;

/// The instance that [`serving`] configures.
pub const INSTANCE: &str = "VI_1";

/// Starts three directors and waits until they have settled. Returns the cluster and the VIP.
pub fn serving() -> Result<(Cluster, IpAddr)> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    cluster.settled(INSTANCE)?;
    Ok((cluster, vip))
}

/// A member's `node.json`.
pub fn settings(data_dir: &Path) -> Value {
    let text = std::fs::read_to_string(data_dir.join("node.json")).expect("node.json");
    serde_json::from_str(&text).expect("JSON")
}

/// The root of the workspace.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The code blocks in `language` on a page of the manual.
pub fn examples(page: &str, language: &str) -> Vec<String> {
    recipes::Page::read(page).blocks(language)
}

/// The first of those blocks that contains `words`.
#[track_caller]
pub fn example(page: &str, language: &str, words: &str) -> String {
    let found = examples(page, language).into_iter().find(|block| block.contains(words));
    found.unwrap_or_else(|| panic!("{page} has no example with `{words}`"))
}
