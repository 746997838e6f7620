//! Writes to one side of a fork, outside the clients' history.

use leasehold_lab::cluster::SOON;
use leasehold_lab::{LabError, until};
use leasehold_proto::control::SilenceRequest;

use crate::nemesis::World;
use crate::workload::client::connect;
use crate::workload::document::Document;

/// Changes the configuration through `member`, and waits until it has applied the change. Returns the
/// document's number.
pub(super) fn change_on(member: usize, world: &World) -> Result<u64, LabError> {
    let desk = world.cluster.member_cli(member);
    let value = world.clients.as_ref().map_or(0, |clients| clients.values.fresh());
    let read = || Document::parse(&desk.cli(&["export", "--local"])?);
    let write = || desk.feed(&["apply", "-"], &read()?.with_value(value).text());
    until("a change to be acknowledged", SOON, || write().ok()).or_else(|_| write())?;
    until("the change to be applied", SOON, || Some(read().ok()?.value()).filter(|is| *is == value))
}

/// Adds at least `count` entries to the log of `member`. Each is a short silence.
pub(super) fn lengthen_log(member: usize, count: u64, world: &World) -> Result<(), LabError> {
    let applied = || {
        let index = || world.cluster.status(member)?["cluster"]["applied"].as_u64();
        until("the member's applied index", SOON, index)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| LabError::Argument(format!("starting tokio: {error}")))?;
    let data_dir = &world.cluster.nodes()[member].data_dir;
    let write_some = || async {
        let mut client = connect(data_dir).await.ok()?;
        for _ in 0..100 {
            let request = SilenceRequest { seconds: 1, message: String::new() };
            tokio::time::timeout(SOON, client.silence(request)).await.ok()?.ok()?;
        }
        Some(())
    };
    let wanted = applied()? + count;
    until("the log to grow", SOON * 6, || {
        // After a failure the next poll goes on.
        runtime.block_on(write_some());
        (applied().ok()? >= wanted).then_some(())
    })
}
