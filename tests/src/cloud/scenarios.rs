//! Faults of directors and of the provider, under a steady client. Each begins with ds1 serving,
//! and fails unless the address ends at the holder.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use leasehold_lab::cluster::Fault;
use leasehold_lab::{Process, Program, find_binary};

use super::{CloudCluster, INSTANCE, Refusal, WAIT_MAX};

/// The client connects this often, and waits as long for each connection.
const CLIENT_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    Move,
    PowerLoss,
    /// ds2 freezes in its call, which takes effect when it wakes. ds1 holds again by then.
    FrozenInCall,
    /// Somebody moves the address at the provider's console.
    Console,
    /// During a move, the new holder's first three requests are throttled.
    Throttled,
    ExpiredOnHolder,
    ExpiredOnAll,
    ProviderDown,
}

#[derive(Debug)]
pub struct Measurement {
    /// The client's longest time without a connection.
    pub outage: Duration,
    pub took: Duration,
    pub requests: usize,
    pub attaches: Vec<usize>,
}

impl Scenario {
    pub const ALL: [Self; 8] = [
        Self::Move,
        Self::PowerLoss,
        Self::FrozenInCall,
        Self::Console,
        Self::Throttled,
        Self::ExpiredOnHolder,
        Self::ExpiredOnAll,
        Self::ProviderDown,
    ];

    pub fn run(self, site: &CloudCluster) -> Result<Measurement> {
        let fake = &site.fake;
        let fail_over = |fault: &dyn Fn() -> Result<()>| {
            site.measure(|| fault().and_then(|()| site.wait_until_served_by(1)))
        };
        match self {
            Self::Move => fail_over(&|| site.cli("move web --to ds2").map(drop)),
            Self::PowerLoss => {
                fail_over(&|| Ok(Fault::PowerLoss.inject(&site.cluster, INSTANCE, 0)?))
            }
            Self::FrozenInCall => frozen_in_call(site),
            Self::Console => site.measure(|| {
                fake.steer(1);
                site.wait_until_served_by(0)
            }),
            Self::Throttled => fail_over(&|| {
                let before = fake.state().refused;
                fake.state().refusals[1] = Some(Refusal::Throttled);
                let _command = site.begin_move()?;
                site.wait_until("three refusals", || fake.state().refused >= before + 3)?;
                fake.state().refusals[1] = None;
                Ok(())
            }),
            Self::ExpiredOnHolder => fail_over(&|| {
                fake.state().refusals[0] = Some(Refusal::Expired);
                Ok(())
            }),
            Self::ExpiredOnAll => site.measure(|| refuse_all(site, Refusal::Expired)),
            Self::ProviderDown => site.measure(|| refuse_all(site, Refusal::Down)),
        }
    }
}

/// Measures from the moment at which ds2 wakes.
fn frozen_in_call(site: &CloudCluster) -> Result<Measurement> {
    site.fake.hold_calls_of(Some(1));
    let _command = site.begin_move()?;
    site.wait_until("the call", || site.fake.state().is_holding_call)?;
    site.wait_until("the verdict", || {
        site.severity(1, "cloud_unattached").as_deref() == Some("down")
    })?;
    site.cluster.eventually_prints(0, &["status"], "unserved")?;
    site.cluster.daemon(1)?.freeze_tree()?;
    site.wait_until_served_by(0)?;
    site.cli("unpin web")?;
    site.measure(|| {
        site.cluster.daemon(1)?.thaw_tree();
        site.release_held_call()?;
        site.wait_until_served_by(0)
    })
}

/// Lasts until the holder would give way to a standby with access. The lease must not change, even
/// when the provider is back.
fn refuse_all(site: &CloudCluster, refusal: Refusal) -> Result<()> {
    let epoch = || site.status()["instances"][0]["epoch"].clone();
    let before = epoch();
    site.fake.state().refusals = [Some(refusal); 2];
    site.wait_until("a lasting failure", || {
        site.severity(0, "cloud_failed").as_deref() == Some("suspect")
    })?;
    ensure!(site.cli("move web --to ds2").is_err() && site.cli("ok-to-stop ds1").is_err());
    site.fake.state().refusals = [None; 2];
    site.wait_until_ok()?;
    ensure!(before.is_number() && epoch() == before, "the instance has moved");
    site.wait_until_served_by(0)
}

impl CloudCluster {
    /// Runs `move` without waiting for the provider.
    pub fn begin_move(&self) -> Result<Process> {
        let ds1 = &self.cluster.nodes()[0];
        let arguments = ["move", INSTANCE, "--to", "ds2", "--data-dir"];
        Ok(Program::new("move", find_binary()?)
            .args(arguments)
            .arg(&ds1.data_dir)
            .start(&ds1.host)?)
    }

    /// Lets the held call take effect.
    pub fn release_held_call(&self) -> Result<()> {
        let finished = self.fake.state().finished;
        self.fake.hold_calls_of(None);
        self.wait_until("the late call", || self.fake.state().finished > finished)
    }

    pub fn measure(&self, work: impl FnOnce() -> Result<()>) -> Result<Measurement> {
        let requests = self.fake.state().requests;
        let attaches = self.fake.state().attaches.len();
        let (client, service) = (&self.cluster.client, (self.fake.kind.address(), 80).into());
        let (begun, is_over) = (Instant::now(), AtomicBool::new(false));
        let connect = || {
            let (mut last, mut longest) = (begun, Duration::ZERO);
            while !is_over.load(Ordering::Relaxed) && begun.elapsed() < WAIT_MAX * 3 {
                let tried = Instant::now();
                if TcpStream::connect_timeout(&service, CLIENT_INTERVAL).is_ok() {
                    (longest, last) = (longest.max(last.elapsed()), Instant::now());
                }
                thread::sleep(CLIENT_INTERVAL.saturating_sub(tried.elapsed()));
            }
            longest.max(last.elapsed())
        };
        let outage = thread::scope(|scope| {
            let client = scope.spawn(|| client.enter(connect));
            let result = work();
            is_over.store(true, Ordering::Relaxed);
            result.map(|()| client.join().expect("the client"))
        })??;
        let state = self.fake.state();
        Ok(Measurement {
            outage,
            took: begun.elapsed(),
            requests: state.requests - requests,
            attaches: state.attaches[attaches..].to_vec(),
        })
    }
}
