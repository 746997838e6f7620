//! Checks that acknowledged changes survive when all daemons are killed amid a stream of writes.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::{LabError, Result};
use leasehold_random::Random;

/// Counts of the rounds, the acknowledged changes and the violations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub rounds: usize,
    pub acknowledged: usize,
    /// Rounds that ended with a configuration older than the last acknowledged configuration.
    pub lost: usize,
    /// Acknowledged changes whose revision was not higher than the previous change's.
    pub reordered: usize,
}

/// Each round applies up to `per_round` numbered configurations. At a random point during these
/// writes, every process of every member is killed.
///
/// # Errors
/// If the cluster does not start or restart.
pub fn run(
    binary: PathBuf,
    rounds: usize,
    per_round: usize,
    mut each: impl FnMut(usize, Tally),
) -> Result<Tally> {
    let mut cluster = Cluster::start(&Plan::as_shipped(binary))?;
    let mut tally = Tally::default();
    let (mut number, mut revision) = (0_usize, 0_u64);
    let mut random = Random::new(1);
    for round in 0..rounds {
        let stop_at = 1 + random.below(per_round);
        let mut acknowledged = number;
        std::thread::scope(|scope| -> Result<()> {
            let cluster = &cluster;
            let (trigger, triggered) = std::sync::mpsc::channel::<()>();
            let killer = scope.spawn(move || -> Result<()> {
                // The kill comes after an acknowledgement, at any stage of the next write.
                let _ = triggered.recv_timeout(Duration::from_secs(120));
                (0..3).try_for_each(|index| cluster.daemon(index)?.kill_tree())
            });
            for step in 0..per_round {
                if step == stop_at {
                    // The send fails if the killer thread has already finished.
                    let _ = trigger.send(());
                }
                number += 1;
                match cluster.apply("toml", &configuration(number)) {
                    Ok(answer) => {
                        acknowledged = number;
                        tally.acknowledged += 1;
                        let now = revision_of(&answer)?;
                        if now <= revision {
                            tally.reordered += 1;
                        }
                        revision = now;
                    }
                    Err(_) => break,
                }
            }
            drop(trigger);
            killer.join().map_err(|_| {
                LabError::Argument("the thread that kills the daemons panicked".to_owned())
            })?
        })?;
        for index in 0..3 {
            cluster.mark_down(index);
        }
        for index in 0..3 {
            cluster.run(index)?;
        }
        cluster.wait_for_voters()?;
        let found = numbered(&cluster.cli(0, &["export"])?)?;
        cluster.wait_for("every member to catch up", |this| {
            (0..3).try_for_each(|index| {
                let local = numbered(&this.cli(index, &["export", "--local"]).ok()?).ok()?;
                (local == found).then_some(())
            })
        })?;
        if found < acknowledged {
            tally.lost += 1;
        }
        tally.rounds += 1;
        each(round, tally);
    }
    Ok(tally)
}

/// A configuration that encodes `number`. No host has its interface, so no VIP is bound.
fn configuration(number: usize) -> String {
    format!(
        "[instance.n{number}]\nvirtual_router_id = 1\ninterface = \"none\"\n\
         virtual_ipaddress = [\"10.{}.{}.{}\"]\n",
        number >> 16 & 255,
        number >> 8 & 255,
        number & 255
    )
}

fn numbered(export: &str) -> Result<usize> {
    let found = export.split("[instance.n").nth(1).and_then(|rest| rest.split(']').next());
    match found {
        None => Ok(0),
        Some(text) => text.parse().map_err(|_| {
            LabError::Argument(format!("the exported instance name has an invalid number: {text}"))
        }),
    }
}

/// Parses the revision from the output of `apply`, where it is the second word.
fn revision_of(answer: &str) -> Result<u64> {
    let word = answer.split_whitespace().nth(1).and_then(|word| word.parse().ok());
    word.ok_or_else(|| {
        LabError::Argument(format!("no revision in the output of `apply`: {answer:?}"))
    })
}
