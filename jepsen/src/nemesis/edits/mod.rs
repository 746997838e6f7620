//! Changes of the configuration that take several steps: reloads, and changes that need confirming.
//!
//! An edit runs on its own thread, so that other faults begin and end meanwhile. It sends a
//! [`Request`] for each step that needs the [`World`]. Only one edit runs at a time.

mod provisional;
mod reload;

use std::fmt::{Debug, Display};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use leasehold_lab::{LabError, Signal};

use super::{InjectionResult, Injector, Skipped, Target, World, process};
use crate::history::{Effect, Outcome};
use crate::workload::editor::Editor;

pub(super) use provisional::{confirmed, unconfirmed};
pub(super) use reload::reload;

const POLL_EVERY: Duration = Duration::from_millis(10);

trait Edit: Debug + Display + Send + Sync {
    /// An error means that a step did not happen. Only the checkers find violations.
    fn run(&self, editor: &Editor, nemesis: &Nemesis) -> Result<(), LabError>;
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Hangup { member: usize },
    KillLeader { down_for: Duration },
}

/// A request, and the channel that says whether it was carried out.
type Message = (Request, Sender<bool>);

/// An edit's connection to the thread that injects the faults.
struct Nemesis(Sender<Message>);

impl Nemesis {
    fn ask(&self, request: Request) -> bool {
        let (sender, reply) = channel();
        self.0.send((request, sender)).is_ok() && reply.recv() == Ok(true)
    }
}

#[derive(Debug)]
struct Editing {
    edit: Arc<dyn Edit>,
    thread: Option<JoinHandle<Result<(), LabError>>>,
    requests: Option<Receiver<Message>>,
    /// The kill of the leader, and when to heal it.
    kill: Option<(Box<dyn Injector>, Instant)>,
    restart_error: Option<LabError>,
}

impl Editing {
    fn of(edit: impl Edit + 'static) -> Box<dyn Injector> {
        let edit = Arc::new(edit);
        Box::new(Editing { edit, thread: None, requests: None, kill: None, restart_error: None })
    }

    fn carry_out(&mut self, request: Request, world: &mut World) -> bool {
        match request {
            Request::Hangup { member } => {
                world.cluster.daemon(member).and_then(|daemon| daemon.kill(Signal::SIGHUP)).is_ok()
            }
            Request::KillLeader { down_for } => {
                let mut kill = process::kill_both(Target::Leader);
                self.kill = kill.inject(world).ok().map(|_| (kill, Instant::now() + down_for));
                self.kill.is_some()
            }
        }
    }
}

impl Injector for Editing {
    fn legend(&self) -> String {
        self.edit.to_string()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let Some(clients) = world.clients.clone() else {
            return Err(Skipped::because("this run does not change the configuration"));
        };
        if std::mem::replace(&mut world.is_editing, true) {
            return Err(Skipped::because("another edit is under way"));
        }
        let directors = (0..world.site.directors).map(|nth| world.cluster.member_cli(nth));
        let editor = Editor { clients, directors: directors.collect() };
        let (edit, (sender, requests)) = (Arc::clone(&self.edit), channel());
        self.requests = Some(requests);
        self.thread = Some(std::thread::spawn(move || edit.run(&editor, &Nemesis(sender))));
        Ok(InjectionResult::installed(Vec::new(), Effect::default()))
    }

    fn every(&self) -> Option<Duration> {
        Some(POLL_EVERY)
    }

    fn tick(&mut self, world: &mut World) {
        let message = self.requests.as_ref().and_then(|requests| requests.try_recv().ok());
        if let Some((request, reply)) = message {
            // The edit waits for this reply, unless it has panicked.
            let _ = reply.send(self.carry_out(request, world));
        }
        if let Some((mut kill, _)) = self.kill.take_if(|(_, until)| Instant::now() >= *until) {
            self.restart_error = kill.heal(world).err();
        }
    }

    fn is_busy(&self) -> bool {
        self.kill.is_some() || self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// At the end of a run, the edit may not have finished. Each of its steps has a time limit.
    fn before_heal(&mut self, world: &mut World) {
        while self.is_busy() {
            self.tick(world);
            std::thread::sleep(POLL_EVERY);
        }
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        world.is_editing = false;
        self.restart_error.take().map_or(Ok(()), Err)?;
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(Ok(()))) => Ok(Outcome::Installed),
            Some(Ok(Err(error))) => Ok(Outcome::Indeterminate { reason: error.to_string() }),
            Some(Err(_)) | None => Err(LabError::Argument("the edit panicked".to_owned())),
        }
    }
}

fn ensure(has_happened: bool, otherwise: &str) -> Result<(), LabError> {
    has_happened.then_some(()).ok_or_else(|| LabError::Argument(otherwise.to_owned()))
}
