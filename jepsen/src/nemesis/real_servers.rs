//! Real servers are killed, restarted, stopped gracefully, paused and switched off, under open flows.
//! Their [virtual servers](crate::workload::pool) exist only while this fault lasts.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_lab::{LabError, Result};
use leasehold_random::Random;

use super::{InjectionResult, Injector, Skipped, World};
use crate::history::Outcome;
use crate::history::RealServerFault::{GracefulStop, Pause, PowerLoss, Restart, Stop};
use crate::workload::document::Document;
use crate::workload::editor::Editor;
use crate::workload::pool::{Check, Pool, Replies, Schedule};

/// The first instance's address on the real servers' network.
pub(crate) const GATEWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 9, 0, 254));

pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(30);

pub(super) fn fail(random: &mut Random) -> Box<dyn Injector> {
    let seed = random.below(1 << 30) as u64;
    let schedule = Schedule { rate: 10, has_udp: true, watched: Duration::from_secs(20), seed };
    Box::new(RealServers { schedule, played: Ok(()) })
}

#[derive(Debug)]
struct RealServers {
    schedule: Schedule,
    /// The heal returns an error of the steps, so that the run can't pass.
    played: Result<()>,
}

impl Injector for RealServers {
    fn legend(&self) -> String {
        format!("five servers fail, by the seed {}", self.schedule.seed)
    }

    fn inject(&mut self, world: &mut World) -> std::result::Result<InjectionResult, Skipped> {
        let clients = world.clients.clone().ok_or_else(|| Skipped::because("no client runs"))?;
        world.settle(SETTLES_WITHIN).map_err(|error| format!("not settled: {error}"))?;
        let directors = (0..world.site.directors).map(|nth| world.cluster.member_cli(nth));
        self.played = self.play(&Editor { clients, directors: directors.collect() }, world);
        Ok(InjectionResult::by(self.played.as_ref().copied(), Vec::new()))
    }

    fn heal(&mut self, _world: &mut World) -> Result<Outcome> {
        std::mem::replace(&mut self.played, Ok(())).map(|()| Outcome::Installed)
    }
}

impl RealServers {
    fn play(&self, editor: &Editor, world: &mut World) -> Result<()> {
        let World { cluster, subjects, back, pool, binary, real_servers, .. } = world;
        let lan = back.as_ref().ok_or_else(|| LabError::Argument("no real servers".to_owned()))?;
        let faults = [Stop, Restart, GracefulStop, Pause, PowerLoss];
        let pool = match pool {
            Some(pool) => pool,
            None => {
                pool.insert(Pool::attach(lan, subjects[0].vip, Replies::Through(GATEWAY), &faults)?)
            }
        };
        let mut servers = pool.serve()?;
        let check = Check::known_to(binary, &cluster.client)?;
        let services = Document::parse(&pool.virtual_servers(check, "lb_kind = \"NAT\""))?;
        let epoch = || cluster.instance(&subjects[0].name)?["epoch"].as_u64();
        let tried = (|| -> Result<()> {
            // A client's unconditional write could undo the change.
            let paused = editor.clients.pause();
            edit(editor, |document| document.with_virtual_servers_of(&services))?;
            cluster.wait_for_real_servers(cluster.settled(&subjects[0].name)?, 4 * faults.len())?;
            drop(paused);
            let first_epoch = epoch();
            let mut trials = pool.run_trials(&mut servers, lan, &cluster.client, self.schedule)?;
            let has_vip_moved = epoch() != first_epoch;
            trials.iter_mut().for_each(|trial| trial.has_vip_moved = has_vip_moved);
            real_servers.extend(trials);
            Ok(())
        })();
        let _paused = editor.clients.pause();
        tried.and(edit(editor, |document| document.without_virtual_servers_of(&services)))
    }
}

pub(super) fn edit(editor: &Editor, change: impl Fn(Document) -> Document) -> Result<()> {
    editor.on_any("a change of the virtual servers", |director| {
        let (current, document) = editor.read(director, None)?;
        let document = change(document).with_value(editor.clients.values.fresh());
        editor.apply(director, current.revision, &document, &[]).ok().map(drop)
    })
}
