//! Streams every revision to watchers as this node applies it.
//!
//! Each message is built from the current state, one revision at a time. A watcher that stops
//! reading therefore blocks nothing, and keeps no old revision in memory. If revisions are dropped
//! from the history meanwhile, the watcher receives a `dropped` message.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Config, Revision};
use leasehold_node_core::changes::plan::{self, What};
use leasehold_proto::control::changed::Item;
use leasehold_proto::control::{self, Changed, WatchResponse, watch_response};
use leasehold_raft::state::State;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::history::to_proto;
use crate::api::grpc::Reply;

/// The maximum number of watchers per node.
pub(crate) const MAX_WATCHERS: usize = 64;

/// The maximum number of messages queued for one watcher.
const QUEUE_CAPACITY: usize = 4;

/// At shutdown, how long to wait for a slow watcher to accept the final error.
const STOP_NOTICE_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) type Events = ReceiverStream<Result<WatchResponse, Status>>;

/// The state that all watch streams share.
#[derive(Clone)]
pub(crate) struct Watchers {
    pub(crate) state: watch::Receiver<Arc<State>>,
    /// True once the daemon has begun to stop.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) permits: Arc<Semaphore>,
}

impl Watchers {
    pub(crate) fn begin(&self, from: Revision) -> Reply<Events> {
        let permit = self.acquire_permit()?;
        let (sender, events) = mpsc::channel(QUEUE_CAPACITY);
        let watcher = Watcher {
            state: self.state.clone(),
            sent: from,
            sender: sender.clone(),
            _permit: permit,
        };
        tokio::spawn(until_stop(watcher.run(), sender, self.stopping.clone()));
        Ok(Response::new(ReceiverStream::new(events)))
    }

    /// Takes a permit for one stream. The caller holds it until the stream ends.
    pub(crate) fn acquire_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "this member already has {MAX_WATCHERS} watching clients; connect to another member"
            ))
        })
    }
}

/// Runs `stream` until it ends or the client disconnects. If the daemon stops first, sends an
/// `UNAVAILABLE` error to `client`.
pub(crate) async fn until_stop<T>(
    stream: impl Future,
    client: mpsc::Sender<Result<T, Status>>,
    mut ending: watch::Receiver<bool>,
) {
    tokio::select! {
        _ = stream => return,
        () = client.closed() => return,
        // A dropped sender also means stop.
        _ = ending.wait_for(|ending| *ending) => {}
    }
    let why = Status::unavailable("this member is stopping; connect to another member");
    // If the client is not reading, its stream ends without the error.
    let _ = tokio::time::timeout(STOP_NOTICE_TIMEOUT, client.send(Err(why))).await;
}

struct Watcher {
    state: watch::Receiver<Arc<State>>,
    /// The last revision that the client has.
    sent: Revision,
    sender: mpsc::Sender<Result<WatchResponse, Status>>,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    /// Ends when the client has gone, or the runtime is shutting down.
    async fn run(mut self) -> Option<()> {
        loop {
            let state = Arc::clone(&self.state.borrow_and_update());
            let sent = self.sent;
            match tokio::task::spawn_blocking(move || next(&state, sent)).await.ok()? {
                Some((revision, event)) => {
                    self.sender.send(Ok(event)).await.ok()?;
                    self.sent = revision;
                }
                None => self.state.changed().await.ok()?,
            }
        }
    }
}

/// Returns the next message for a watcher that has revision `known`, together with the revision
/// that the message brings the watcher to.
fn next(state: &State, known: Revision) -> Option<(Revision, WatchResponse)> {
    let dropped = state.dropped();
    if known < dropped {
        let what = Some(watch_response::What::Dropped(dropped.0));
        return Some((dropped, WatchResponse { what, changed: None }));
    }
    let mut before = None;
    for revised in state.revisions() {
        if revised.revision > known {
            let nothing = Config::default();
            // If the history is complete, compare its first revision with the empty configuration.
            let before = before.or((dropped == Revision(0)).then_some(&nothing));
            let changed = before.map(|before| changed(before, revised.config));
            let what = Some(watch_response::What::Revision(to_proto(&revised)));
            return Some((revised.revision, WatchResponse { what, changed }));
        }
        before = Some(&**revised.config);
    }
    None
}

fn changed(before: &Config, after: &Config) -> Changed {
    let item = |change: plan::Change| {
        let what = match change.what {
            What::Added => control::changed::What::Added,
            What::Removed => control::changed::What::Removed,
            What::Changed => control::changed::What::Changed,
        };
        Item { kind: change.kind, name: change.name, what: what.into() }
    };
    Changed { items: plan::changes(before, after).into_iter().map(item).collect() }
}

#[cfg(test)]
mod tests {
    use leasehold_model::Instance;
    use leasehold_raft::state::{Command, Entry, Note};
    use tokio_stream::StreamExt;

    use super::*;

    struct Fixture {
        state: State,
        publish: watch::Sender<Arc<State>>,
        end: watch::Sender<bool>,
        watching: Watchers,
    }

    impl Fixture {
        fn new() -> Self {
            let (publish, state) = watch::channel(Arc::default());
            let (end, ending) = watch::channel(false);
            let watching =
                Watchers { state, stopping: ending, permits: Arc::new(Semaphore::new(2)) };
            Self { state: State::default(), publish, end, watching }
        }

        /// Applies a configuration with a single instance called `name`.
        fn change(&mut self, name: &str, bytes: u64) {
            let instances = [(name.to_owned(), Instance::new(1, "eth0"))].into();
            let config = Arc::new(Config { instances, ..Config::default() });
            let note = Note { author: "client ops".to_owned(), message: name.to_owned(), bytes };
            let command = Command::Apply { config, if_revision: None, note: Some(note) };
            self.state.apply(self.state.applied + 1, &Entry { at_unix_ms: 5, command });
        }

        fn publish(&self) {
            self.publish.send_replace(Arc::new(self.state.clone()));
        }

        fn watch(&self, from: u64) -> Events {
            self.watching.begin(Revision(from)).unwrap().into_inner()
        }
    }

    async fn next_message(events: &mut Events) -> String {
        let event = tokio::time::timeout(Duration::from_secs(5), events.next()).await;
        match event.expect("in time") {
            None => "the end".to_owned(),
            Some(Err(status)) => status.message().to_owned(),
            Some(Ok(WatchResponse { what: Some(watch_response::What::Dropped(to)), .. })) => {
                format!("dropped up to {to}")
            }
            Some(Ok(WatchResponse {
                what: Some(watch_response::What::Revision(revision)),
                changed,
            })) => {
                let items = changed.map_or_else(
                    || "?".to_owned(),
                    |changed| {
                        let item =
                            |item: &Item| format!("{:?} {} {}", item.what(), item.kind, item.name);
                        changed.items.iter().map(item).collect::<Vec<_>>().join(", ")
                    },
                );
                format!("{} by {}: {items}", revision.number, revision.author)
            }
            Some(Ok(WatchResponse { what: None, .. })) => "nothing".to_owned(),
        }
    }

    #[tokio::test]
    async fn history_is_sent_first_and_then_new_revisions() {
        let mut fixture = Fixture::new();
        fixture.change("a", 1);
        fixture.change("b", 1);
        fixture.publish();
        let (mut all, mut late) = (fixture.watch(0), fixture.watch(2));
        assert_eq!(next_message(&mut all).await, "1 by client ops: Added instance a");
        let second = "2 by client ops: Removed instance a, Added instance b";
        assert_eq!(next_message(&mut all).await, second);
        // Revisions that are published together still get one message each.
        fixture.change("c", 1);
        fixture.change("d", 1);
        fixture.publish();
        for number in ["3", "4"] {
            assert!(next_message(&mut all).await.starts_with(number));
            assert!(next_message(&mut late).await.starts_with(number));
        }
    }

    #[tokio::test]
    async fn dropped_revisions_are_reported_as_a_gap() {
        let mut fixture = Fixture::new();
        let large = leasehold_raft::state::BYTES_KEPT;
        for name in ["a", "b", "c"] {
            fixture.change(name, large);
        }
        fixture.publish();
        let mut all = fixture.watch(0);
        assert_eq!(next_message(&mut all).await, "dropped up to 1");
        assert_eq!(next_message(&mut all).await, "2 by client ops: ?");
        assert!(next_message(&mut all).await.starts_with("3 by client ops: "));
        let mut knows = fixture.watch(1);
        assert_eq!(next_message(&mut knows).await, "2 by client ops: ?");
    }

    #[tokio::test]
    async fn watchers_are_limited_and_notified_of_a_stop() {
        let fixture = Fixture::new();
        let (mut first, second) = (fixture.watch(0), fixture.watch(0));
        let refused = fixture.watching.begin(Revision(0)).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        drop(second);
        // The dropped watcher's permit is released when its task notices the disconnect.
        let free = fixture.watching.permits.acquire();
        drop(tokio::time::timeout(Duration::from_secs(5), free).await.expect("in time").unwrap());
        fixture.end.send_replace(true);
        assert_eq!(
            next_message(&mut first).await,
            "this member is stopping; connect to another member"
        );
        assert_eq!(next_message(&mut first).await, "the end");
    }
}
