//! Handles `Events`: streams past events and, with `follow`, new events as they happen.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::Revision;
use leasehold_node_core::observability::events::{
    Filter, Outbox, describe_event, known_events, unseen,
};
use leasehold_proto::control::{EventsRequest, EventsResponse};
use leasehold_raft::state::{Cause, Event, Move, State};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use crate::api::errors::{internal, no_instance};
use crate::api::grpc::Reply;
use crate::api::grpc::config::watch::until_stop;
use crate::api::grpc::control::ControlService;

/// The maximum number of messages queued for one client.
const QUEUE_CAPACITY: usize = 16;

/// The minimum time between two checks for new events.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// With `follow`, the maximum time to delay a move event while waiting for its
/// reason and outage.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

type Answer = Result<EventsResponse, Status>;

pub(crate) type Stream = ReceiverStream<Answer>;

struct Reader {
    request: EventsRequest,
    state: watch::Receiver<Arc<State>>,
    outbox: watch::Receiver<Outbox>,
    sender: mpsc::Sender<Answer>,
}

impl ControlService {
    pub(crate) fn read_events(&self, request: EventsRequest) -> Reply<Stream> {
        let state = self.state();
        if !request.instance.is_empty() && Filter::new(&state, &request.instance).is_none() {
            return Err(no_instance(&state, &request.instance));
        }
        let permit = self.watching.acquire_permit()?;
        let (sender, stream) = mpsc::channel(QUEUE_CAPACITY);
        let state = self.raft.state();
        let outbox = self.view.outbox.clone();
        let reader = Reader { request, state, outbox, sender: sender.clone() };
        let ending = self.watching.stopping.clone();
        tokio::spawn(async move {
            until_stop(reader.run(), sender, ending).await;
            drop(permit);
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl Reader {
    /// Sends the events. Returns `None` if the client disconnects or the daemon stops.
    async fn run(mut self) -> Option<()> {
        let (mut revision, mut seen) = self.poll(Revision(0));
        self.send(&seen).await?;
        while self.request.follow {
            tokio::select! {
                changed = self.state.changed() => changed.ok()?,
                changed = self.outbox.changed() => changed.ok()?,
            }
            let until = Instant::now() + DETAILS_TIMEOUT;
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let (latest, all) = self.poll(revision);
                let new = unseen(&all, &seen);
                if Instant::now() >= until || !new.iter().any(|event| awaits_details(event)) {
                    self.send(&new).await?;
                    (revision, seen) = (latest, all);
                    break;
                }
            }
        }
        Some(())
    }

    /// Returns the current revision and the known events, omitting those for revisions up to
    /// `sent`.
    fn poll(&mut self, sent: Revision) -> (Revision, Vec<Arc<Event>>) {
        let outbox = self.outbox.borrow_and_update().clone();
        let state = self.state.borrow_and_update().clone();
        (state.revision, known_events(&state, &outbox, sent))
    }

    async fn send(&self, events: &[Arc<Event>]) -> Option<()> {
        let EventsRequest { since_unix_ms, instance, .. } = &self.request;
        let state = self.state.borrow().clone();
        let filter = match instance.is_empty() || events.is_empty() {
            true => None,
            false => Some(Filter::new(&state, instance)?),
        };
        for event in events.iter().filter(|event| event.at_unix_ms >= *since_unix_ms) {
            let answer = match &filter {
                None => to_response(event),
                Some(filter) => match filter.apply(event) {
                    Some(event) => to_response(&event),
                    None => continue,
                },
            };
            self.sender.send(answer).await.ok()?;
        }
        Some(())
    }
}

fn awaits_details(event: &Event) -> bool {
    let has_reason = |moved: &Move| {
        moved.ends_outage()
            && moved.from.is_some()
            && matches!(moved.cause, Cause::Expired | Cause::Preempted | Cause::Unserviceable)
    };
    event.lacks_outage() || (event.account.why.is_none() && event.as_move().is_some_and(has_reason))
}

fn to_response(event: &Event) -> Answer {
    let described = describe_event(event);
    let json = serde_json::to_string(&described).map_err(internal)?;
    Ok(EventsResponse { json, at_unix_ms: event.at_unix_ms, text: described.text })
}
