//! Tests when the commit index is written: with the next batch, or after a short delay if the log
//! is idle. It is never written before the entries that it covers.

use std::io;
use std::time::Duration;

use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use tokio::sync::mpsc;

use super::*;
use crate::store::frame;
use crate::store::log::{LogCache, LogStore};
use crate::store::mark::Mark;

struct Batches(mpsc::Receiver<Vec<Op>>);

impl Batches {
    /// The entry indices and the commit index in the next batch.
    async fn next(&mut self) -> (Vec<u64>, Option<u64>) {
        let next = tokio::time::timeout(Duration::from_secs(20), self.0.recv()).await;
        let batch = next.expect("nothing is written").unwrap();
        let (mut entries, mut committed) = (Vec::new(), None);
        for op in batch {
            match op {
                Op::Append { index, .. } => entries.push(index),
                Op::Put(Meta::Committed, record) => {
                    let id: Option<LogId> = frame::decode(&record).unwrap();
                    committed = id.map(|id| id.index);
                }
                Op::Put(..) | Op::TruncateFrom(_) | Op::PurgeUpTo(_) => {}
            }
        }
        (entries, committed)
    }
}

/// An empty log, its writer task, and the batches written. Nothing is written until the task is
/// spawned.
fn log(dir: &Path) -> (LogStore, impl Future<Output = ()> + Send + 'static, Batches) {
    let (mark, _) = Mark::open(dir).unwrap();
    let (sender, batches) = mpsc::channel(16);
    let engine = Writing(move |batch: &[Op]| {
        sender.try_send(batch.to_vec()).map_err(|error| io::Error::other(error).into())
    });
    let (log, task) =
        LogStore::with_task(Box::new(engine), dir.join("log"), mark, LogCache::default());
    (log, task, Batches(batches))
}

async fn send(log: &mut LogStore, index: u64) {
    let (done, _) = TypeConfig::oneshot();
    log.append([blank(1, index)], IOFlushed::signal(done)).await.unwrap();
}

#[tokio::test]
async fn the_commit_index_is_written_with_the_next_batch() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, task, mut batches) = log(dir.path());
    send(&mut log, 0).await;
    log.save_committed(Some(id(1, 0))).await.unwrap();
    send(&mut log, 1).await;
    tokio::spawn(task);
    assert_eq!(batches.next().await, (vec![0, 1], Some(0)));
}

#[tokio::test]
async fn the_commit_index_is_written_alone_when_idle() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, task, mut batches) = log(dir.path());
    tokio::spawn(task);
    log.blocking_append([blank(1, 0), blank(1, 1)]).await.unwrap();
    assert_eq!(batches.next().await, (vec![0, 1], None));
    log.save_committed(Some(id(1, 0))).await.unwrap();
    assert_eq!(batches.next().await, (vec![], Some(0)), "a poll was scheduled");
    log.save_committed(Some(id(1, 1))).await.unwrap();
    assert_eq!(batches.next().await, (vec![], Some(1)), "no poll was scheduled");
}

#[tokio::test]
async fn the_commit_index_is_not_written_before_its_entries() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, task, mut batches) = log(dir.path());
    tokio::spawn(task);
    log.save_committed(Some(id(1, 2))).await.unwrap();
    log.blocking_append([blank(1, 0), blank(1, 1)]).await.unwrap();
    assert_eq!(batches.next().await, (vec![0, 1], None));
    log.blocking_append([blank(1, 2)]).await.unwrap();
    assert_eq!(batches.next().await, (vec![2], Some(2)));
}
