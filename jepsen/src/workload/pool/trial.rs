//! Injects each fault of a pool under its clients, and records what they see.

use std::thread;
use std::time::Duration;

use leasehold_lab::{End, Host, LabError, Lan, Result, nanos, now_ns};
use leasehold_random::Random;

use super::clients::{self, Activity, Client};
use super::server::Server;
use super::{FAILING, HEALTHY, Pool, Service};
use crate::history::{Nanos, RealServerFault, RealServerTrial, UdpReply};

/// How long the requests run before a fault. The range covers every phase of a check of each second.
const LEAD: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(4));
const RESTART: Duration = Duration::from_millis(800);
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(6));

/// How many flows are opened to get one to each server.
const TRIES: usize = 40;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// New requests a second, for each service.
    pub(crate) rate: u32,
    pub(crate) has_udp: bool,
    /// How long the clients go on after the fault.
    pub(crate) watched: Duration,
    /// Determines the moment of each fault, and the length of a pause.
    pub(crate) seed: u64,
}

impl Pool {
    /// Runs all faults side by side. `lan` is the real servers' network.
    ///
    /// # Errors
    /// If a server had no clients before its fault, or the fault did not take effect.
    pub(crate) fn run_trials(
        &self,
        servers: &mut [[Server; 2]],
        lan: &Lan,
        client: &Host,
        schedule: Schedule,
    ) -> Result<Vec<RealServerTrial>> {
        let mut random = Random::new(schedule.seed);
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (service, [_, failing]) in self.services.iter().zip(servers) {
                let [lead, pause] = [LEAD, PAUSE].map(|(least, most)| random.between(least, most));
                let trial = Trial { service, lan, client, schedule, lead, pause };
                threads.push(scope.spawn(move || trial.run(failing)));
            }
            let ended = threads.into_iter().map(|thread| thread.join());
            ended.map(|end| end.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
        })
    }
}

struct Trial<'a> {
    service: &'a Service,
    lan: &'a Lan,
    client: &'a Host,
    schedule: Schedule,
    lead: Duration,
    pause: Duration,
}

impl Trial<'_> {
    fn run(&self, server: &mut Server) -> Result<RealServerTrial> {
        let Trial { service, client, schedule, .. } = *self;
        // Both servers get the same connections, so that `wlc` prefers neither.
        let open =
            |activity| self.to_each(|| clients::connection(client, service.address, activity));
        let pairs: Vec<_> = Activity::ALL.into_iter().map(open).collect::<Result<_>>()?;
        let open_flow = || self.to_each(|| clients::udp_flow(client, service.address));
        let flow = schedule.has_udp.then(open_flow).transpose()?.map(|[_, failing]| failing);
        let requests = clients::requests(client, service.address, schedule.rate)?;
        thread::sleep(self.lead);
        let at_ns = self.inject(server)?;
        sleep_until(at_ns + nanos(schedule.watched));
        pairs.as_flattened().iter().for_each(Client::end);
        let replies = flow.map(Client::finish).unwrap_or_default();
        let requests = requests.finish();
        let fates: Vec<_> = pairs.into_iter().map(|pair| pair.map(Client::finish)).collect();
        let fates_on = |server| std::array::from_fn(|nth| fates[nth][usize::from(server)]);
        if service.fault == RealServerFault::PowerLoss {
            self.lan.link_up(self.failing_host(), End::Bridge)?;
        }
        let mut earlier = requests.iter().filter(|request| request.begun_ns < at_ns);
        if !earlier.any(|request| request.server == Some(FAILING)) {
            return Err(self.error("the server had no request before its fault"));
        }
        let reply = replies.into_iter().find(|reply| reply.begun_ns >= at_ns);
        Ok(RealServerTrial {
            fault: service.fault,
            at_ns,
            watched_ns: nanos(schedule.watched),
            requests: clients::tally(&requests, at_ns),
            udp: reply.map(|reply| UdpReply {
                at_ns: reply.ended_ns,
                is_from_other_server: reply.server == Some(HEALTHY),
            }),
            connections: fates_on(FAILING),
            bystanders: fates_on(HEALTHY),
            has_vip_moved: false,
        })
    }

    /// Opens flows until the healthy and the failing server each have one.
    fn to_each<T>(&self, open: impl Fn() -> Result<(u8, T)>) -> Result<[T; 2]> {
        let mut flows = [None, None];
        for _ in 0..TRIES {
            let (server, flow) = open()?;
            flows[usize::from(server == FAILING)].get_or_insert(flow);
            if let [Some(healthy), Some(failing)] = flows {
                return Ok([healthy, failing]);
            }
        }
        Err(self.error(&format!("{TRIES} flows all went to the same server")))
    }

    /// Returns the time from which the fault was in effect.
    fn inject(&self, server: &mut Server) -> Result<Nanos> {
        let fault = self.service.fault;
        self.expect_answer(true)?;
        match fault {
            RealServerFault::Stop | RealServerFault::Restart => server.stop(),
            RealServerFault::GracefulStop => server.close_port(),
            RealServerFault::PowerLoss | RealServerFault::Pause => {
                self.lan.link_down(self.failing_host(), End::Bridge)?;
            }
        }
        let at_ns = now_ns();
        self.expect_answer(false)?;
        if fault == RealServerFault::Restart {
            sleep_until(at_ns + nanos(RESTART));
            *server = self.service.serve(FAILING)?;
            self.expect_answer(true)?;
        } else if fault == RealServerFault::Pause {
            sleep_until(at_ns + nanos(self.pause));
            self.lan.link_up(self.failing_host(), End::Bridge)?;
        }
        Ok(at_ns)
    }

    /// Asks the failing server from its neighbour, without the balancer.
    fn expect_answer(&self, is_expected: bool) -> Result<()> {
        let Service { hosts: [healthy, _], real_servers: [_, failing], .. } = self.service;
        match (clients::is_answered(healthy, *failing)?, is_expected) {
            (true, false) => Err(self.error("the server still answers")),
            (false, true) => Err(self.error("the server does not answer")),
            (true, true) | (false, false) => Ok(()),
        }
    }

    fn failing_host(&self) -> &Host {
        &self.service.hosts[usize::from(FAILING)]
    }

    fn error(&self, what: &str) -> LabError {
        LabError::Argument(format!("{}: {what}", self.service.fault.name()))
    }
}

fn sleep_until(due_ns: Nanos) {
    thread::sleep(Duration::from_nanos(due_ns.saturating_sub(now_ns())));
}
