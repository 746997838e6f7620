//! A pair's arbiter: the drivers of the two kinds of store, and the checks before a director approves it.

mod command;
pub mod fitness;
mod on_runtime;
pub mod route;
mod s3;
pub(crate) mod task;

use std::path::Path;
use std::sync::Arc;

use leasehold_dataplane::Sources;
use leasehold_model::NodeId;
use leasehold_node_config::cluster_file::ArbiterSetting;
use leasehold_node_core::quorum::spare_vote::Record;
pub use leasehold_node_lease::spare_vote::{Arbiter, within};
use tokio::runtime::Handle;

use super::cluster_file::ClusterFile;

/// The arbiter that the file names, if any. Its calls run on the caller's runtime.
pub fn from_cluster_file(path: &Path) -> anyhow::Result<Option<Arc<dyn Arbiter>>> {
    let setting = ClusterFile::read(path)?.arbiter;
    Ok(setting.map(|setting| driver(&setting, path, Sources::default())))
}

/// This reads no file, so a missing program or key only makes the calls fail.
pub fn driver(setting: &ArbiterSetting, cluster_file: &Path, sources: Sources) -> Arc<dyn Arbiter> {
    let directory = cluster_file.parent().unwrap_or(cluster_file);
    match setting {
        ArbiterSetting::Command(line) => Arc::new(command::Command::new(line)),
        ArbiterSetting::S3(setting) => Arc::new(s3::Bucket::new(setting, directory, sources)),
    }
}

/// The driver as a director calls it, from any thread. The work is done on the current runtime.
pub fn for_director(driver: Arc<dyn Arbiter>, setting: &ArbiterSetting) -> Arc<dyn Arbiter> {
    let reads_before_claim = matches!(setting, ArbiterSetting::S3(_));
    Arc::new(on_runtime::OnRuntime { driver, runtime: Handle::current(), reads_before_claim })
}

fn hex(id: NodeId) -> String {
    format!("{:x}", id.0)
}

/// Parses a command's answer, or the content of an S3 object.
fn parse_record(text: &str) -> Option<Record> {
    match text.trim() {
        "open" => Some(Record::Open),
        "missing" => Some(Record::Missing),
        other => {
            let winner = u64::from_str_radix(other.strip_prefix("won ")?, 16).ok()?;
            Some(Record::WonBy(NodeId(winner)))
        }
    }
}

/// The error of a call, as one line.
fn describe(error: anyhow::Error) -> String {
    format!("{error:#}")
}
