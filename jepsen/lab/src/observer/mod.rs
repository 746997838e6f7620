//! The observer: probes each address every few milliseconds and records which host replies.
//!
//! Probes rotate through unused sender addresses, so the destination of a reply identifies the
//! probe. The kernel timestamps replies on arrival, so reading them once per tick loses no
//! precision. Each probe records its actual send time. The results therefore show when a late tick
//! may have inflated a measurement.

pub mod adverts;
mod echo;
mod frame;
pub mod grants;
mod listener;
mod neighbours;
pub mod observation;
mod prober;
pub mod syns;
pub mod tap;
#[cfg(test)]
mod tests;
mod timestamped;
mod wire;

pub(crate) use wire::{link_address, packet_socket};

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use self::echo::Echoes;
use self::neighbours::Neighbours;
use self::observation::{Observation, Record, Reply};
use self::prober::{Medium, Prober};
use self::tap::Tap;
use crate::wait::scaled_timeout;
use crate::{Host, LabError, Lan, Mac, Result, now_ns};

/// How an observer probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The host's interface to probe from.
    pub interface: String,
    /// The addresses to probe.
    pub vips: Vec<IpAddr>,
    /// Time between two ticks.
    pub interval: Duration,
    /// The most probes per tick. If there are more addresses, they take turns: with 1,000 addresses
    /// and 8 probes per 2 ms, each is probed every 250 ms. Raise this for a finer resolution.
    pub probes_per_tick: usize,
    /// Unused IPv4 addresses of the subnet, used in turn as the probes' sender address.
    pub senders: Vec<Ipv4Addr>,
}

impl Settings {
    /// The defaults: a tick every 2 ms, with at most 8 probes. The caller must fill in `senders`.
    pub fn new(interface: &str, vips: &[IpAddr]) -> Settings {
        Settings {
            interface: interface.to_owned(),
            vips: vips.to_vec(),
            interval: Duration::from_millis(2),
            probes_per_tick: 8,
            senders: Vec::new(),
        }
    }
}

/// A running observer, stopped on drop.
#[derive(Debug)]
pub struct Observer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<()>>>,
    tap: Option<Tap>,
    _host: Host,
}

#[derive(Debug, Default)]
struct Shared {
    seen: Mutex<Observation>,
    answered: Condvar,
    stopping: AtomicBool,
}

impl Observer {
    /// Starts probing by ARP and neighbour discovery from `host`; returns when the first probe can
    /// be sent.
    pub fn start(host: &Host, settings: Settings) -> Result<Observer> {
        if settings.senders.is_empty() {
            return Err(LabError::Argument(
                "the observer needs at least one unused address to send probes from".to_owned(),
            ));
        }
        Observer::spawn(host, settings, Neighbours::open)
    }

    /// Starts probing by ICMP echo through the network stack of `host`. Lost announcements and
    /// stale neighbour entries then cause outages, just as for a client. The replies have no MAC
    /// address.
    pub fn start_echo(host: &Host, settings: Settings) -> Result<Observer> {
        Observer::spawn(host, settings, Echoes::open)
    }

    fn spawn<M: Medium>(
        host: &Host,
        settings: Settings,
        open: impl FnOnce(&Settings) -> Result<M> + Send + 'static,
    ) -> Result<Observer> {
        if settings.vips.is_empty() {
            return Err(LabError::Argument("the observer needs an address to probe".to_owned()));
        }
        let records = settings.vips.iter().map(|vip| (*vip, Record::default())).collect();
        let shared = Arc::new(Shared::default());
        *shared.seen() = Observation { started_ns: now_ns(), records, ..Observation::default() };
        let (ready, started) = mpsc::sync_channel(1);
        let (inside, thread_host) = (Arc::clone(&shared), host.clone());
        let thread = std::thread::spawn(move || {
            // A socket belongs to the namespace of the thread that opens it.
            match thread_host.move_this_thread().and_then(|()| open(&settings)) {
                Err(error) => {
                    let _ = ready.send(Err(error));
                    Ok(())
                }
                Ok(medium) => {
                    prober::request_realtime_priority();
                    let _ = ready.send(Ok(()));
                    Prober::new(settings, medium).run(&inside)
                }
            }
        });
        started.recv().map_err(|_| {
            LabError::Argument("the observer thread exited during startup".to_owned())
        })??;
        Ok(Observer { shared, thread: Some(thread), tap: None, _host: host.clone() })
    }

    /// Also records every frame on `lan` that one of `directors` sends from an observed address.
    /// [`Returns::Granted`](observation::Returns::Granted) checks these frames against the grants.
    pub fn with_tap(mut self, lan: &Lan, directors: &[Mac]) -> Result<Observer> {
        let vips: Vec<IpAddr> = self.shared.seen().records.keys().copied().collect();
        self.tap = Some(Tap::start(lan.bridge(), &vips, directors)?);
        Ok(self)
    }

    /// Waits for a reply to a new probe of `vip`. If `mac` is given, only its replies count.
    pub fn wait_for(&self, vip: IpAddr, mac: Option<Mac>, limit: Duration) -> Result<Reply> {
        let what =
            mac.map_or(format!("a reply for {vip}"), |m| format!("a reply for {vip} from {m}"));
        self.wait(vip, &what, now_ns(), scaled_timeout(limit), |answer| {
            mac.is_none_or(|mac| answer.mac == mac)
        })
    }

    /// Waits for a reply for `vip` from any host except `mac`.
    pub fn wait_for_other(&self, vip: IpAddr, mac: Mac, limit: Duration) -> Result<Reply> {
        let what = format!("a reply for {vip} from a host other than {mac}");
        self.wait(vip, &what, now_ns(), scaled_timeout(limit), |answer| answer.mac != mac)
    }

    /// Waits until every address has replied to a new probe. The reply may come from any host.
    pub fn wait_for_all(&self, limit: Duration) -> Result<()> {
        let (began, deadline) = (now_ns(), Instant::now() + scaled_timeout(limit));
        let vips: Vec<IpAddr> = self.shared.seen().records.keys().copied().collect();
        vips.into_iter().try_for_each(|vip| {
            let left = deadline.saturating_duration_since(Instant::now());
            self.wait(vip, &format!("a reply for {vip}"), began, left, |_| true).map(drop)
        })
    }

    /// Waits until `vip` has had no reply for `outage`.
    pub fn wait_for_outage(&self, vip: IpAddr, outage: Duration, limit: Duration) -> Result<()> {
        let began = now_ns();
        crate::until(&format!("replies for {vip} to stop"), limit, || {
            let last = self.shared.seen().last_reply(vip).map_or(0, |answer| answer.received_ns);
            let since = last.max(began);
            (now_ns().saturating_sub(since) >= outage.as_nanos() as u64).then_some(())
        })
    }

    /// A copy of the observation so far.
    pub fn snapshot(&self) -> Observation {
        let mut seen = self.shared.seen().clone();
        seen.ended_ns = now_ns();
        if let Some(tap) = &self.tap {
            tap.copy_into(&mut seen);
        }
        seen
    }

    /// Stops probing and returns the observation.
    pub fn stop(mut self) -> Result<Observation> {
        self.end()?;
        let mut seen = std::mem::take(&mut *self.shared.seen());
        self.tap.take().map_or(Ok(()), |tap| tap.stop_into(&mut seen))?;
        Ok(seen)
    }

    fn end(&mut self) -> Result<()> {
        self.shared.stopping.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn wait(
        &self,
        vip: IpAddr,
        what: &str,
        asked_from_ns: u64,
        limit: Duration,
        wanted: impl Fn(&Reply) -> bool,
    ) -> Result<Reply> {
        let deadline = Instant::now() + limit;
        let mut seen = self.shared.seen();
        loop {
            let Some(record) = seen.records.get(&vip) else {
                return Err(LabError::Argument(format!("the observer does not probe {vip}")));
            };
            let fresh =
                record.replies.iter().rev().take_while(|answer| answer.sent_ns >= asked_from_ns);
            if let Some(answer) = fresh.copied().find(|answer| wanted(answer)) {
                return Ok(answer);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(LabError::Timeout { what: what.to_owned(), limit });
            }
            let waited = self.shared.answered.wait_timeout(seen, left);
            seen = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        // A caller that wants the result calls `stop` instead.
        let _ = self.end();
    }
}

impl Shared {
    fn seen(&self) -> MutexGuard<'_, Observation> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
