//! Membership faults in a healthy cluster. A member is removed and rejoins, or is demoted and
//! promoted again.

use leasehold_lab::LabError;
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Effect, F, Outcome, Process, Voters};

/// The maximum number of attempts to rejoin or promote a member.
const TRIES_MAX: usize = 5;

pub(super) fn rejoin(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    Box::new(Member { removed: true, target: Target::draw(random, site), gone: None })
}

pub(super) fn demote(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    Box::new(Member { removed: false, target: Target::draw(random, site), gone: None })
}

/// If `removed` is set, removes a member, wipes its data and rejoins it under the same name.
/// Otherwise demotes the member and promotes it again.
#[derive(Debug)]
struct Member {
    removed: bool,
    target: Target,
    gone: Option<usize>,
}

impl Injector for Member {
    fn legend(&self) -> String {
        let what = if self.removed { "removed, joins anew" } else { "vote taken, given back" };
        format!("{what}, {:?}", self.target).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        if let Err(error) = world.cluster.wait_for_voters() {
            let why = error.to_string();
            return Err(Skipped::because(format!("not all voters are up: {}", first_line(&why))));
        }
        let member = world.resolve(self.target)?;
        let others = world.others(member);
        let name = world.name(member);
        // A removed daemon may exit at any time, and must not be restarted before the heal.
        self.gone = Some(member);
        if self.removed {
            world.hold(member);
        }
        voters(world, &others, false);
        let word = if self.removed { "remove" } else { "demote" };
        match world.cluster.cli(others[0], &["member", word, &name]) {
            Ok(_) => {
                voters(world, &others, true);
                Ok(InjectionResult::installed(vec![name], Effect::default()))
            }
            Err(error) => {
                Ok(InjectionResult::in_doubt(vec![name], &first_line(&error.to_string())))
            }
        }
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let Some(member) = self.gone.take() else { return Ok(Outcome::Installed) };
        let all: Vec<usize> = (0..world.site.members).collect();
        let others = world.others(member);
        voters(world, &all, false);
        let name = world.name(member);
        let mut last = None;
        for nth in 0..TRIES_MAX {
            let through = others[nth % others.len()];
            let back = if self.removed {
                // The first removal may be in doubt, so repeat it before rejoining.
                let _ = world.cluster.cli(through, &["member", "remove", &name]);
                let role = if member < world.site.directors { "director" } else { "witness" };
                // Kill the old daemon, so that its reports are not attributed to the new one.
                if let Ok(daemon) = world.cluster.daemon(member) {
                    daemon.kill_tree()?;
                }
                world.note_start(member);
                world.cluster.rejoin(member, through, role)
            } else {
                world.cluster.cli(through, &["member", "promote", &name]).map(drop)
            };
            match back {
                Ok(()) => {
                    last = None;
                    break;
                }
                Err(error) => last = Some(error),
            }
        }
        if self.removed {
            world.release(member)?;
        }
        if let Some(error) = last {
            return Err(error);
        }
        world.cluster.wait_for_voters()?;
        voters(world, &all, true);
        Ok(Outcome::Installed)
    }
}

/// Records the set of voters. Errors are ignored: a full history ends the run elsewhere.
fn voters(world: &World, members: &[usize], in_force: bool) {
    let voters = F::Voters(Voters { voters: world.names(members) });
    let _ = if in_force {
        world.recorder.ok(Process::Nemesis, voters)
    } else {
        world.recorder.invoke(Process::Nemesis, voters)
    };
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}
