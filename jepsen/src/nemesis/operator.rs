//! Routine operator actions, run among the other faults: move, drain, pause and configuration changes.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lab::LabError;
use leasehold_lab::cluster::{BackgroundCommand, MemberCli};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Command, Effect, F, Outcome, Recorder};
use crate::workload::document::{Change, QueuedChange};

/// Timeout for `undrain`. After a timeout, the command is repeated at the end of the run.
const UNDRAIN_WITHIN: Duration = Duration::from_secs(8);

/// Without `resume`, a pause lasts into the next faults.
const PAUSE_FOR: &str = "10s";

pub(super) fn r#move(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (instance, to) = (random.below(site.instances), random.below(site.directors));
    Box::new(Move { instance, to, choice: random.word(), errand: None })
}

pub(super) fn drain(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let target = Target::director(random, site);
    Box::new(Drain { target, choice: random.word(), errand: None, drained: None })
}

pub(super) fn pause(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (director, resumes) = (random.below(site.directors), random.chance(50));
    Box::new(Pause { director, resumes, errand: None })
}

pub(super) fn churn(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (first, then) = match random.below(3) {
        0 => {
            let instance = random.below(site.instances);
            let director = random.below(site.directors);
            let priority = u8::try_from(1 + random.below(250)).unwrap_or(100);
            (Change::Priority { instance, director, priority }, None)
        }
        // Move the wandering VIP to another group in one revision.
        1 => (Change::Wander { to: Some(random.below(site.instances)) }, None),
        // Remove the wandering VIP, then add it again, possibly to another group.
        _ => {
            let to = Some(random.below(site.instances));
            (Change::Wander { to: None }, Some(Change::Wander { to }))
        }
    };
    Box::new(Churn { first, then, orders: Vec::new() })
}

/// Runs a command in the background, and records it in the history. A command that fails is
/// recorded as in doubt.
pub(super) fn run_recorded(
    desk: &MemberCli,
    recorder: &Arc<Recorder>,
    node: String,
    words: &[&str],
) -> BackgroundCommand {
    let recorder = Arc::clone(recorder);
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    let what = words.join(" ");
    desk.spawn(&what, move |desk| {
        let me = recorder.fresh_process();
        let command = || F::Command(Command { words: words.clone(), node: Some(node.clone()) });
        // Ignore the error: a full history ends the run elsewhere.
        let _ = recorder.invoke(me, command());
        let answer = desk.cli(&words.iter().map(String::as_str).collect::<Vec<_>>());
        let _ = match &answer {
            Ok(_) => recorder.ok(me, command()),
            Err(error) => recorder.info(me, command(), &error.to_string()),
        };
        answer
    })
}

/// The outcome of a background command, without waiting any longer for it.
fn outcome(errand: Option<BackgroundCommand>) -> Outcome {
    let reason = match errand.map(|errand| errand.result(Duration::ZERO)) {
        Some(Some(Ok(_))) => return Outcome::Installed,
        Some(Some(Err(error))) => error.to_string(),
        Some(None) => "the command did not finish in time".to_owned(),
        None => "the command was not started".to_owned(),
    };
    Outcome::Indeterminate { reason }
}

/// Runs `leasehold move`.
#[derive(Debug)]
struct Move {
    instance: usize,
    to: usize,
    choice: u64,
    errand: Option<BackgroundCommand>,
}

impl Injector for Move {
    fn legend(&self) -> String {
        format!("move of instance {} to director {}", self.instance + 1, self.to + 1)
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let (member, desk) = world.desk(self.choice)?;
        let (instance, to) = (world.subjects[self.instance].name.clone(), world.name(self.to));
        let words = ["move", &instance, "--to", &to];
        self.errand = Some(run_recorded(&desk, &world.recorder, world.name(member), &words));
        Ok(InjectionResult::installed(vec![to], Effect::default()))
    }

    fn heal(&mut self, _: &mut World) -> Result<Outcome, LabError> {
        Ok(outcome(self.errand.take()))
    }
}

/// Runs `leasehold pause`, and possibly `resume` at the heal.
#[derive(Debug)]
struct Pause {
    director: usize,
    resumes: bool,
    errand: Option<BackgroundCommand>,
}

impl Pause {
    fn run(&self, world: &World, words: &[&str]) -> BackgroundCommand {
        let desk = world.cluster.member_cli(self.director);
        run_recorded(&desk, &world.recorder, world.name(self.director), words)
    }
}

impl Injector for Pause {
    fn legend(&self) -> String {
        format!("pause {PAUSE_FOR}{}", if self.resumes { ", then resume" } else { "" })
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        self.errand = Some(self.run(world, &["pause", PAUSE_FOR]));
        Ok(InjectionResult::installed(Vec::new(), Effect::default()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        if self.resumes {
            // If this fails, the pause ends by itself.
            self.run(world, &["resume"]);
        }
        Ok(outcome(self.errand.take()))
    }
}

/// Runs `leasehold drain`, and `undrain` at the heal.
#[derive(Debug)]
struct Drain {
    target: Target,
    choice: u64,
    errand: Option<BackgroundCommand>,
    drained: Option<usize>,
}

impl Injector for Drain {
    fn legend(&self) -> String {
        format!("drain of {:?}", self.target).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let director = world.resolve(self.target)?;
        let (member, desk) = world.desk(self.choice)?;
        let name = world.name(director);
        self.drained = Some(director);
        self.errand =
            Some(run_recorded(&desk, &world.recorder, world.name(member), &["drain", &name]));
        Ok(InjectionResult::installed(vec![name], Effect::default()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let done = outcome(self.errand.take());
        let Some(director) = self.drained.take() else { return Ok(done) };
        undrain(world, director, self.choice, done == Outcome::Installed);
        Ok(done)
    }
}

/// Undoes a drain. `undrain` is repeated at the end of the run in two cases: if `undrain` fails, or
/// if the `drain` got no reply and may still take effect.
pub(super) fn undrain(world: &mut World, director: usize, choice: u64, drain_answered: bool) {
    let words = ["undrain".to_owned(), world.name(director)];
    let asked = world.desk(choice).ok().map(|(member, desk)| {
        run_recorded(&desk, &world.recorder, world.name(member), &[&words[0], &words[1]])
    });
    let undone = matches!(asked.and_then(|errand| errand.result(UNDRAIN_WITHIN)), Some(Ok(_)));
    if !undone || !drain_answered {
        world.pending_commands.push(words.to_vec());
    }
}

/// A configuration change, queued for a workload client to include in its next write.
#[derive(Debug)]
struct Churn {
    first: Change,
    then: Option<Change>,
    orders: Vec<QueuedChange>,
}

impl Injector for Churn {
    fn legend(&self) -> String {
        match &self.then {
            None => format!("{:?}", self.first),
            Some(then) => format!("{:?}, then {then:?}", self.first),
        }
        .to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let Some(orders) = world.orders() else {
            return Err(Skipped::because("this run does not change the configuration"));
        };
        match orders.push(self.first.clone()) {
            Some(order) => self.orders.push(order),
            None => return Err(Skipped::because("the queue of configuration changes is full")),
        }
        Ok(InjectionResult::installed(Vec::new(), Effect::default()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        if let (Some(orders), Some(then)) = (world.orders(), self.then.take()) {
            // If the queue is full, the address is put back at the end of the run.
            self.orders.extend(orders.push(then));
        }
        let done = self.orders.first().is_some_and(QueuedChange::is_done);
        Ok(if done {
            Outcome::Installed
        } else {
            Outcome::Indeterminate { reason: "no change was applied during the fault".to_owned() }
        })
    }
}
