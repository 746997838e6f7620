//! Runs the commands that a member's `status` prints in backticks, exactly as printed.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, LabError, until};

use super::steps::Act;
use crate::history::{Remedy, WayOut};
use crate::nemesis::World;
use crate::workload::document::Document;

/// Which of the printed commands the operator follows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Advice {
    /// All those of `no_quorum`, in their order.
    Recover,
    /// The first of `fork_lost`.
    GiveUp,
    /// Its alternative, the second.
    Overrule,
}

impl Advice {
    fn commands(self, status: &str) -> Vec<String> {
        let (code, skipped, most) = match self {
            Advice::Recover => ("[no_quorum]", 0, usize::MAX),
            Advice::GiveUp => ("[fork_lost]", 0, 1),
            Advice::Overrule => ("[fork_lost]", 1, 1),
        };
        let line = status.lines().find(|line| line.ends_with(code)).unwrap_or_default();
        let quoted = line.split('`').skip(1).step_by(2);
        let commands = quoted.filter(|text| text.contains(' '));
        commands.skip(skipped).take(most).map(str::to_owned).collect()
    }
}

impl Act {
    /// Adds each command to `way_out`. Stops at the first that fails, and then returns false.
    pub(super) fn follow(
        &mut self,
        advice: Advice,
        member: usize,
        way_out: &mut WayOut,
        world: &mut World,
    ) -> bool {
        let node = world.name(member);
        let mut status = String::new();
        let commands = until("`status` to print a command", SOON, || {
            status = world.cluster.cli(member, &["status"]).ok()?;
            Some(advice.commands(&status)).filter(|commands| !commands.is_empty())
        });
        let Ok(commands) = commands else {
            let verdict = status.lines().next().unwrap_or("nothing");
            let error = Some(format!("it prints no command that ends this, and says: {verdict}"));
            way_out.remedies.push(Remedy { node, command: "leasehold status".to_owned(), error });
            return false;
        };
        commands.into_iter().all(|command| {
            let error = self.run(&command, member, world).err().map(|error| error.to_string());
            let has_worked = error.is_none();
            way_out.remedies.push(Remedy { node: node.clone(), command, error });
            has_worked
        })
    }

    /// The lab has no systemd, so it stops and starts the daemon itself.
    fn run(&mut self, command: &str, member: usize, world: &mut World) -> Result<(), LabError> {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["systemctl", "stop", "leasehold"] => self.stop(member, world),
            ["systemctl", "start", "leasehold"] => self.boot(member, world),
            ["leasehold", ref words @ ..] => type_on(member, words, world),
            _ => Err(LabError::Argument("the lab has no such command".to_owned())),
        }
    }
}

/// Runs a command of the product on a member, and answers its prompt.
pub(super) fn type_on(member: usize, words: &[&str], world: &World) -> Result<(), LabError> {
    let paths = [&world.binary, &world.cluster.nodes()[member].data_dir];
    let [binary, data_dir] = paths.map(|path| path.display().to_string());
    answering_prompt(world.host(member), &[&[&binary, "--data-dir", &data_dir], words].concat())
}

/// Runs a program on `host`. If it says "To continue, type ...: WORDS", types those words. The error
/// has the program's last line.
pub(super) fn answering_prompt(host: &Host, argv: &[&str]) -> Result<(), LabError> {
    let converse = || {
        // The limit ends a program that waits at another prompt.
        let mut command = Command::new("timeout");
        command.args(["90", "nsenter", &format!("--net={}", host.path().display()), "--"]);
        command.args(argv).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let mut last = String::new();
        for line in child.stderr.take().into_iter().flat_map(|pipe| BufReader::new(pipe).lines()) {
            last = line?;
            let prompt = last.split_once("To continue, type ");
            if let Some((_, words)) = prompt.and_then(|(_, rest)| rest.rsplit_once(": "))
                && let Some(mut keyboard) = child.stdin.take()
            {
                writeln!(keyboard, "{words}")?;
            }
        }
        Ok::<_, io::Error>((child.wait()?, last))
    };
    match host.with_files(converse)? {
        Ok((status, _)) if status.success() => Ok(()),
        Ok((status, last)) => Err(LabError::Argument(format!("{last} ({status})"))),
        Err(source) => Err(LabError::System { what: argv.join(" "), source }),
    }
}

/// Returns the numbers of the documents beside a member's data directory, and deletes the files.
pub(super) fn take_saved(member: usize, world: &World) -> Vec<u64> {
    let beside = world.cluster.nodes()[member].data_dir.parent();
    let paths = beside.into_iter().flat_map(fs::read_dir).flatten().flatten().map(|all| all.path());
    let files = paths.filter(|path| path.extension().is_some_and(|ending| ending == "toml"));
    let numbers = files.filter_map(|path| {
        let text = fs::read_to_string(&path).ok()?;
        fs::remove_file(&path).ok()?;
        Some(Document::parse(&text).ok()?.value())
    });
    numbers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_come_from_the_line_of_the_condition() {
        let status = "DOWN: run `leasehold doctor`\n  \
            down  forked by `recover`; run `leasehold a`, or `leasehold b 7` [fork_lost]\n  \
            down  run `systemctl c` and `leasehold d` [no_quorum]\n";
        assert_eq!(Advice::GiveUp.commands(status), ["leasehold a"]);
        assert_eq!(Advice::Overrule.commands(status), ["leasehold b 7"]);
        assert_eq!(Advice::Recover.commands(status), ["systemctl c", "leasehold d"]);
        assert_eq!(Advice::Recover.commands("OK"), [""; 0]);
    }
}
