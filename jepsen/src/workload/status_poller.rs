//! Polls each member's status for the holder and epoch of every instance.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_lab::now_ns;
use leasehold_proto::control::StatusRequest;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::client::connect;
use super::register::Address;
use crate::history::{LeaseEvent, LeaseReport, Source};

const POLL_EVERY: Duration = Duration::from_millis(100);

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The maximum number of reports; further reports are dropped. Even a long run produces fewer.
const REPORTS_MAX: usize = 500_000;

/// Polls every member's status until stopped.
#[derive(Debug)]
pub struct StatusPoller {
    reports: Arc<Mutex<Vec<LeaseReport>>>,
    stopping: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl StatusPoller {
    /// `runs` counts the starts of each member's daemon.
    #[must_use]
    pub fn start(
        runtime: &Runtime,
        members: &[Address],
        runs: &Arc<Vec<AtomicU64>>,
    ) -> StatusPoller {
        let (reports, stopping) = (Arc::default(), Arc::default());
        let spawn_poller = |(nth, member): (usize, &Address)| {
            let poller = MemberPoller {
                member: member.clone(),
                nth,
                runs: Arc::clone(runs),
                reports: Arc::clone(&reports),
                stopping: Arc::clone(&stopping),
                last: BTreeMap::new(),
            };
            runtime.spawn(poller.run())
        };
        let tasks = members.iter().enumerate().map(spawn_poller).collect();
        StatusPoller { reports, stopping, tasks }
    }

    /// Stops polling, and returns all lease reports.
    #[must_use]
    pub fn stop(self, runtime: &Runtime) -> Vec<LeaseReport> {
        self.stopping.store(true, Ordering::Relaxed);
        runtime.block_on(async {
            for task in self.tasks {
                // Give up on a polling task that hangs.
                let _ = tokio::time::timeout(ANSWER_WITHIN * 3, task).await;
            }
        });
        std::mem::take(&mut *self.reports.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

struct MemberPoller {
    member: Address,
    nth: usize,
    runs: Arc<Vec<AtomicU64>>,
    reports: Arc<Mutex<Vec<LeaseReport>>>,
    stopping: Arc<AtomicBool>,
    /// The last reported epoch and holder, by daemon run and group.
    last: BTreeMap<(u64, String), (u64, String)>,
}

impl MemberPoller {
    async fn run(mut self) {
        while !self.stopping.load(Ordering::Relaxed) {
            let run = self.runs[self.nth].load(Ordering::Relaxed);
            let asked = async {
                let mut client = connect(&self.member.data_dir).await.ok()?;
                let answer = client.status(StatusRequest::default()).await.ok()?.into_inner();
                serde_json::from_str::<Value>(&answer.json).ok()
            };
            let status = tokio::time::timeout(ANSWER_WITHIN, asked).await.ok().flatten();
            // Discard the reply if the daemon restarted meanwhile: the reply may be from either
            // run.
            if let Some(status) = status
                && self.runs[self.nth].load(Ordering::Relaxed) == run
            {
                self.record(&status, run);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    fn record(&mut self, status: &Value, run: u64) {
        for instance in status["instances"].as_array().into_iter().flatten() {
            let (Some(group), Some(epoch), Some(holder)) = (
                instance["name"].as_str(),
                instance["epoch"].as_u64(),
                instance["holder"].as_str(),
            ) else {
                continue;
            };
            let now = (epoch, holder.to_owned());
            let key = (run, group.to_owned());
            if self.last.get(&key) == Some(&now) {
                continue;
            }
            self.last.insert(key, now);
            let source =
                Source { node: self.member.name.clone(), run, channel: "status".to_owned() };
            let mut all = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() < REPORTS_MAX {
                all.push(LeaseReport {
                    seen_ns: now_ns(),
                    source,
                    word: LeaseEvent::Holds,
                    group: group.to_owned(),
                    epoch,
                    holder: holder.to_owned(),
                });
            }
        }
    }
}
