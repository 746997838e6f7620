//! Edits the cluster file and reloads it on all hosts at once. Then does the same with stale files.
//!
//! An edit is recorded as one compare-and-set on the revision that the file matched, however often it
//! is reloaded. If a reload commits twice, or on another revision, no write explains the result.

use std::fmt;
use std::time::Duration;

use leasehold_lab::{LabError, until};
use leasehold_random::Random;

use super::{Edit, Editing, Nemesis, Request, ensure};
use crate::history::Revision;
use crate::nemesis::operator::run_recorded;
use crate::nemesis::{ClusterShape, Injector};
use crate::workload::document::Change;
use crate::workload::editor::{Editor, new_revision};

const RELOADED_WITHIN: Duration = Duration::from_secs(15);

pub(in crate::nemesis) fn reload(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let mut edited: Vec<usize> = (0..site.directors).collect();
    random.shuffle(&mut edited);
    edited.truncate(1 + random.below(site.directors));
    let signalled = (0..site.members).filter(|nth| *nth >= site.directors || random.chance(50));
    let signalled = signalled.collect();
    let change = Change::Wander { to: Some(random.below(site.instances)) };
    Editing::of(Reload { edited, signalled, change })
}

#[derive(Debug)]
struct Reload {
    /// The directors that get the edit. The other members reload the files that they have.
    edited: Vec<usize>,
    /// The members that get SIGHUP in place of the command.
    signalled: Vec<usize>,
    change: Change,
}

impl Reload {
    /// Returns the new revision, if a command has made it.
    fn reload_all(&self, editor: &Editor, nemesis: &Nemesis) -> Result<Revision, LabError> {
        let mut commands = Vec::new();
        for (member, address) in editor.clients.members.iter().enumerate() {
            if self.signalled.contains(&member) {
                nemesis.ask(Request::Hangup { member });
            } else {
                let (desk, name) = (&editor.directors[member], address.name.clone());
                let words = ["reload", "--json"];
                commands.push(run_recorded(desk, &editor.clients.recorder, name, &words));
            }
        }
        let outputs = commands.iter().filter_map(|command| command.result(RELOADED_WITHIN)?.ok());
        let made = outputs.filter_map(|output| new_revision(&output).ok()).max();
        made.ok_or_else(|| LabError::Argument("no command made a revision".to_owned()))
    }
}

impl Edit for Reload {
    fn run(&self, editor: &Editor, nemesis: &Nemesis) -> Result<(), LabError> {
        // A client's write would make the files stale.
        let _paused = editor.clients.pause();
        let (base, _) = editor.write_fresh()?;
        let exported = self.edited.iter().filter_map(|director| {
            let file = editor.export_to_file(*director).ok()?;
            (file.value() == base.value).then_some((*director, file))
        });
        let (hosts, mut files): (Vec<_>, Vec<_>) = exported.unzip();
        ensure(!hosts.is_empty(), "no cluster file was brought up to date")?;
        let (first, file) = (hosts[0], editor.edited(files.remove(0), &self.change));
        // A signal gets no reply, so only a read shows whether the edit was taken.
        let _ = editor.record_write(base.revision, file.value(), || {
            hosts.iter().try_for_each(|director| editor.write_file(*director, &file))?;
            self.reload_all(editor, nemesis)
        });
        let (taken, _) = until("the edit to be taken", RELOADED_WITHIN, || {
            editor.read(first, None).filter(|(version, _)| version.value == file.value())
        })?;

        editor.write_fresh()?;
        let stale = editor.edited(file, &self.change);
        let reloaded = editor.record_write(taken.revision, stale.value(), || {
            editor.write_file(first, &stale)?;
            self.reload_all(editor, nemesis)
                .or_else(|_| new_revision(&editor.directors[first].cli(&["reload", "--json"])?))
        });
        editor.on_any("a read after the stale reloads", |director| editor.read(director, None))?;
        match reloaded {
            // Only the refusal of a stale file has these words.
            Err(error) if error.to_string().contains("so nothing was applied") => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(LabError::Argument("a stale file was not refused".to_owned())),
        }
    }
}

impl fmt::Display for Reload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Reload { edited, signalled, .. } = self;
        write!(f, "file edited on members {edited:?}, SIGHUP to {signalled:?}, reload on the rest")
    }
}
