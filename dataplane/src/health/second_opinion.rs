//! Asks a server with a bare probe, which needs no conntrack entry, no port and no new descriptor.
//!
//! One task serves the whole process, with sockets that it has opened in advance. Each open packet
//! socket slows every packet down, and closing one blocks for milliseconds.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use leasehold_dataplane_core::frame::Mac;
use leasehold_dataplane_core::health::wire::bare::{Answer, Exchange, Question, Reply, SLOTS};
use leasehold_model::{Backoff, Protocol, Source};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::awake;
use crate::connections::listeners;
use crate::host::next_hop::NextHop;
use crate::link::bare_socket::BareSocket;
use crate::netlink::{self, Handle};
use crate::sockets::sources::Sources;

const ATTEMPTS: u32 = 4;
const NEIGHBOUR_POLLS: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(200));
/// The socket stops listening after this long without a question.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// The time for the kernel's answers, in addition to that for the server's.
const LOOKUPS_WITHIN: Duration = Duration::from_secs(2);
const QUEUED_QUESTIONS: usize = 256;
const QUEUED_REPLIES: usize = 16;

static REQUESTS: OnceLock<mpsc::Sender<Request>> = OnceLock::new();

type Request = (Query, Sources, oneshot::Sender<Opinion>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Query {
    pub(super) server: SocketAddr,
    pub(super) source: Source,
    pub(super) question: Question,
    pub(super) limit: Duration,
}

#[derive(Clone, Debug)]
pub(super) enum Opinion {
    Answered(Answer),
    Silent,
    /// The server could not be asked, or its silence proves nothing.
    None,
}

/// [`Opinion::None`] unless this process runs [`give_second_opinions`].
pub(super) async fn ask(query: Query, sources: &Sources) -> Opinion {
    let (sender, opinion) = oneshot::channel();
    let Some(requests) = REQUESTS.get() else { return Opinion::None };
    // Without the task, the sender is dropped.
    drop(requests.send((query, sources.clone(), sender)).await);
    opinion.await.unwrap_or(Opinion::None)
}

/// A running probe. Equal queries share it.
struct Running {
    query: Query,
    replies: mpsc::Sender<Reply>,
    waiting: watch::Sender<Waiting>,
}

type Waiting = Vec<oneshot::Sender<Opinion>>;

/// Lets the checks of this process tell a dead server from a shortage. Without it, they have no
/// verdict during one.
///
/// # Errors
/// If the sockets can't be opened. Otherwise this never returns.
pub async fn give_second_opinions() -> io::Result<()> {
    #[expect(deprecated, reason = "a BareSocket keeps its descriptor for as long as it lives")]
    let socket = AsyncFd::with_interest(BareSocket::open()?, Interest::READABLE)?;
    let kernel = Mutex::new(netlink::connect(false).map_err(io::Error::other)?);
    let asker = Asker { socket: socket.get_ref(), kernel: &kernel };
    let (sender, mut requests) = mpsc::channel(QUEUED_QUESTIONS);
    REQUESTS.set(sender).map_err(|_| io::ErrorKind::AlreadyExists)?;
    let key = |server: SocketAddr, slot| (server.ip(), server.port(), slot);
    let mut running = BTreeMap::<_, Running>::new();
    let mut probes = FuturesUnordered::new();
    let mut is_listening = false;
    let mut idle_at = Instant::now();
    loop {
        tokio::select! {
            Some((query, sources, waiter)) = requests.recv() => {
                let server = query.server;
                let mut of_server = running.range_mut(key(server, 0)..key(server, SLOTS));
                if let Some((_, same)) = of_server.find(|(_, other)| other.query == query) {
                    same.waiting.send_modify(|all| all.push(waiter));
                    continue;
                }
                let first = rand::random_range(0..SLOTS);
                let mut slots = (first..SLOTS).chain(0..first);
                let free = slots.find(|slot| !running.contains_key(&key(server, *slot)));
                let Some(slot) = free else { continue };
                is_listening = is_listening || asker.socket.listen(true).is_ok();
                if !is_listening {
                    continue;
                }
                let (replies, received) = mpsc::channel(QUEUED_REPLIES);
                let (waiting, waiters) = watch::channel(vec![waiter]);
                let probe = Running { query: query.clone(), replies, waiting };
                running.insert(key(server, slot), probe);
                probes.push(async move {
                    let asked = asker.ask(&query, &sources, slot, received, &waiters);
                    let opinion = timeout(query.limit + LOOKUPS_WITHIN, asked).await;
                    (key(server, slot), opinion.ok().and_then(Result::ok))
                });
            }
            Some((ended, opinion)) = probes.next() => {
                idle_at = Instant::now() + IDLE_AFTER;
                let waiting = running.remove(&ended).map(|it| it.waiting.send_replace(Vec::new()));
                for waiter in waiting.into_iter().flatten() {
                    // The check may have been removed.
                    drop(waiter.send(opinion.clone().unwrap_or(Opinion::None)));
                }
            }
            reply = socket.async_io(Interest::READABLE, BareSocket::receive) => {
                if let Ok(Some(reply)) = reply
                    && let Some(probe) = running.get(&key(reply.server, reply.slot()))
                {
                    // A reply that finds no room is lost, as on the network.
                    drop(probe.replies.try_send(reply));
                }
                tokio::task::coop::consume_budget().await;
            }
            () = sleep_until(idle_at), if is_listening && running.is_empty() => {
                idle_at = Instant::now() + IDLE_AFTER;
                is_listening = asker.socket.listen(false).is_err();
            }
        }
    }
}

#[derive(Clone, Copy)]
struct Asker<'a> {
    socket: &'a BareSocket,
    /// Requests take turns, since the replies to thousands would overrun the socket.
    kernel: &'a Mutex<Handle>,
}

impl Asker<'_> {
    async fn ask(
        self,
        Query { server, source, question, limit }: &Query,
        sources: &Sources,
        slot: u16,
        mut replies: mpsc::Receiver<Reply>,
        waiters: &watch::Receiver<Waiting>,
    ) -> io::Result<Opinion> {
        let hop = NextHop::to(&*self.kernel.lock().await, *server, source).await?;
        let Some(hop) = hop else { return ask_own_host(*server, question) };
        let own = source.bindto.unwrap_or_else(|| sources.in_place_of(hop.source, server.ip()));
        let server = *server;
        let question = question.clone();
        let exchange = Exchange { own, server, question, slot, nonce: rand::random() };
        let mut has_looked = false;
        let Some(mac) = awake::within(*limit, self.resolve(&hop, &mut has_looked)).await else {
            let is_sure = has_looked && !hop.may_be_tunnel(&*self.kernel.lock().await).await;
            return Ok(if is_sure {
                Opinion::Answered(Answer::Unreachable)
            } else {
                Opinion::None
            });
        };
        let mac = mac?;
        let send = |packet: &[u8]| {
            // A probe from a VIP is given up when its lease ends.
            if waiters.borrow().iter().all(oneshot::Sender::is_closed) {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            self.socket.send(hop.link, mac, server.ip(), packet)
        };
        let mut is_alive = false;
        for attempt in 0..ATTEMPTS {
            send(&exchange.request(attempt))?;
            let listen = async {
                loop {
                    let reply = replies.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
                    // If the reset is lost, the server forgets the handshake later.
                    drop(exchange.reset(&reply).as_deref().map(send));
                    match exchange.answer(&reply) {
                        Some(Answer::Alive) => is_alive = true,
                        Some(answer) => return Ok(Opinion::Answered(answer)),
                        None => {}
                    }
                }
            };
            if let Some(opinion) = awake::within(*limit / ATTEMPTS, listen).await {
                return opinion;
            }
        }
        Ok(if is_alive {
            Opinion::Answered(Answer::Alive)
        } else if hop.may_be_tunnel(&*self.kernel.lock().await).await {
            Opinion::None
        } else {
            Opinion::Silent
        })
    }

    /// Waits for the neighbour's address. Sets `has_looked` once the neighbour has had time to answer.
    async fn resolve(self, hop: &NextHop, has_looked: &mut bool) -> io::Result<Mac> {
        let mut polls = 0;
        loop {
            let mac = hop.mac(&*self.kernel.lock().await).await?;
            *has_looked = polls > 2;
            if let Some(mac) = mac {
                return Ok(mac);
            }
            sleep(NEIGHBOUR_POLLS.delay(polls)).await;
            polls += 1;
        }
    }
}

/// No packet reaches this host's own programs past conntrack. But the kernel lists their sockets.
fn ask_own_host(server: SocketAddr, question: &Question) -> io::Result<Opinion> {
    let protocol = match question {
        Question::Echo => return Ok(Opinion::Answered(Answer::Accepted(Vec::new()))),
        Question::Handshake => Protocol::Tcp,
        Question::Datagram(_) => Protocol::Udp,
    };
    let is_server = |address: IpAddr| address == server.ip() || address.is_unspecified();
    let is_open = listeners()?.iter().any(|(kind, address)| {
        (*kind, address.port()) == (protocol, server.port()) && is_server(address.ip())
    });
    Ok(match (is_open, protocol == Protocol::Tcp) {
        (true, true) => Opinion::Answered(Answer::Accepted(Vec::new())),
        (false, true) => Opinion::Answered(Answer::Refused),
        (true, false) => Opinion::Answered(Answer::Alive),
        // The kernel may be unable to list UDP sockets.
        (false, false) => Opinion::None,
    })
}
