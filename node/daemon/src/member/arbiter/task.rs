//! The thread that checks a director's arbiter, publishes its [`Approval`], and makes all calls to it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_model::{Code, Condition, Config, Instance, Role};
use leasehold_node_config::cluster_file::ArbiterSetting;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::ARBITER_RETRY_AFTER;
use leasehold_node_core::quorum::arbiter::{Approval, Fault, Usage, slow_claim};
use leasehold_node_lease::ReportSender;
use leasehold_node_lease::spare_vote::{self, Arbiter, ConfiguredArbiter};
use leasehold_raft::identity::{Fingerprint, SavedFile};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::fitness::FitnessTest;
use super::route::{self, Checked};
use super::{driver, for_director};
use crate::support::paced::Paced;
use crate::support::{thread, wake};

/// Each reload sends the setting again, even if it is the same.
type Settings = watch::Receiver<Option<ArbiterSetting>>;

pub(crate) struct Inputs {
    pub(crate) raft: RaftNode,
    pub(crate) incarnation: u64,
    pub(crate) state: Paced<Arc<State>>,
    pub(crate) sources: Sources,
    pub(crate) data_dir: PathBuf,
    pub(crate) report: ReportSender,
    /// How long a claim took in the last check of an approved arbiter.
    pub(crate) claim_time: watch::Sender<Option<Duration>>,
}

/// Starts the spare vote's task on the current runtime, and the thread if there is a cluster file.
pub(crate) fn spawn(inputs: Inputs, file: Option<(PathBuf, Settings)>) -> anyhow::Result<()> {
    let (configured, mut receiver) = watch::channel(None);
    let raft = inputs.raft.clone();
    let report = inputs.report.clone();
    tokio::spawn(async move {
        // Before the first choice, the task would give up the spare for lack of an arbiter.
        let _ = receiver.changed().await;
        spare_vote::run(raft, receiver, report).await
    });
    let Some((cluster_file, settings)) = file else { return Ok(()) };
    let run = async move || {
        let loss = "the arbiter is tested again";
        let passed = SavedFile::ARBITER.keep_saved(inputs.data_dir.clone(), loss);
        Task { inputs, cluster_file, configured, passed }.run(settings).await;
    };
    thread::spawn("arbiter", run).map(drop)
}

struct Task {
    inputs: Inputs,
    cluster_file: PathBuf,
    configured: watch::Sender<Option<ConfiguredArbiter>>,
    /// The digest of the setting that has passed the test.
    passed: watch::Sender<Option<String>>,
}

/// What the checks depend on, apart from the VIPs.
#[derive(PartialEq)]
struct Membership {
    usage: Usage,
    has_started: bool,
    directors: Vec<(String, String)>,
}

impl Task {
    async fn run(&self, mut settings: Settings) -> Option<()> {
        loop {
            let setting = settings.borrow_and_update().clone();
            if let Some(setting) = setting {
                self.follow(&setting, &mut settings).await?;
            } else {
                wake::if_changed(&self.passed, None);
                self.publish(None, None);
                settings.changed().await.ok()?;
            }
        }
    }

    /// Returns when the setting is replaced.
    async fn follow(&self, setting: &ArbiterSetting, settings: &mut Settings) -> Option<()> {
        let driver = driver(setting, &self.cluster_file, self.inputs.sources.clone());
        let mut test = FitnessTest::new(driver.clone(), setting);
        let arbiter = for_director(driver, setting);
        let digest = Fingerprint::of(&serde_json::to_vec(&setting.keys()).ok()?).to_string();
        let mut approval = Approval::new(self.passed.borrow().as_ref() == Some(&digest));
        let mut next_check = Instant::now();
        while settings.borrow().as_ref() == Some(setting) {
            let (membership, config) = self.read_state();
            let is_used = membership.usage == Usage::Used;
            if !is_used && membership.has_started {
                approval = Approval::new(false);
            }
            wake::if_changed(&self.passed, approval.has_passed().then(|| digest.clone()));
            // A starting daemon may yet find a spare in its log.
            match is_used || approval.has_passed() {
                true => self.publish(Some(arbiter.clone()), approval.condition()),
                false => self.publish(None, membership.usage.condition()),
            }
            let is_due = is_used && !approval.is_unfit();
            let has_passed = approval.has_passed();
            let is_dependent = is_due
                && approval.condition().is_some_and(|found| found.code == Code::ArbiterUnfit);
            let races = test.races();
            let check = async {
                if !is_due {
                    drop(test.clean_up().await);
                    return std::future::pending::<Result<(), Fault>>().await;
                }
                sleep_until(next_check).await;
                self.check_route(setting).await?;
                let claim_time = test.check_claims(&arbiter).await?;
                if !has_passed {
                    test.run_races(None).await?;
                    tracing::info!("the arbiter has passed its test");
                }
                self.publish_claim_time(Some(claim_time));
                Ok(())
            };
            next_check = tokio::select! {
                result = check => {
                    if test.races() > races {
                        approval.handle_progress();
                    }
                    Instant::now() + approval.handle_check(result)
                }
                changed = self.next_membership(&membership) => changed.map(|()| Instant::now())?,
                changed = self.next_route(setting, config, is_dependent), if is_due => {
                    if is_dependent {
                        approval = Approval::new(false);
                    }
                    changed.map(|()| Instant::now())?
                }
                reloaded = settings.changed() => {
                    approval.handle_reload();
                    reloaded.ok().map(|()| Instant::now())?
                }
            };
        }
        tokio::spawn(async move { test.clean_up().await });
        Some(())
    }

    fn read_state(&self) -> (Membership, Arc<Config>) {
        let Inputs { raft, incarnation, state, .. } = &self.inputs;
        let state = state.borrow().clone();
        let directors = state.members.iter().filter(|(_, member)| member.role == Role::Director);
        let directors = directors.flat_map(|(node, member)| {
            let addresses = state.spare_addresses_of(*node).iter().chain([&member.address]);
            addresses.map(|address| (member.name.clone(), address.clone()))
        });
        let membership = Membership {
            usage: Usage::of(&state, &raft.voter_sets(), raft.node(), *incarnation),
            has_started: state.has_start(raft.node(), *incarnation),
            directors: directors.collect(),
        };
        (membership, state.config.clone())
    }

    async fn check_route(&self, setting: &ArbiterSetting) -> Result<(), Fault> {
        let (membership, config) = self.read_state();
        let notice = match route::check(setting, &config, &membership.directors).await? {
            Checked::Unresolved(fault) if self.passed.borrow().is_none() => return Err(fault),
            // The address has passed before, and the calls show whether the store still answers.
            Checked::Unresolved(_) => return Ok(()),
            Checked::Unknown => None,
            Checked::Independent(notice) => notice,
        };
        self.inputs.report.send(Fact::ArbiterNotice(Code::ArbiterOnOtherNetwork, notice));
        Ok(())
    }

    /// Waits until a change of the VIPs makes the arbiter dependent, or ends that. Other changes must not
    /// restart a check of the store, which would never end while they keep coming.
    async fn next_route(
        &self,
        setting: &ArbiterSetting,
        mut compared: Arc<Config>,
        is_dependent: bool,
    ) -> Option<()> {
        let mut states = self.inputs.state.clone();
        loop {
            let config = states.borrow().config.clone();
            if !Arc::ptr_eq(&config, &compared) && vips(&config) != vips(&compared) {
                if matches!(self.check_route(setting).await, Err(Fault::Dependent(_)))
                    != is_dependent
                {
                    return Some(());
                }
                sleep(ARBITER_RETRY_AFTER).await;
            }
            compared = config;
            states.changed().await.ok()?;
        }
    }

    /// Waits until the membership differs.
    async fn next_membership(&self, known: &Membership) -> Option<()> {
        let mut states = self.inputs.state.clone();
        loop {
            if self.read_state().0 != *known {
                return Some(());
            }
            tokio::select! {
                changed = states.changed() => changed.ok()?,
                // Without a quorum, the voters in the log do not reach the state.
                () = sleep(ARBITER_RETRY_AFTER), if !known.has_started => {}
            }
        }
    }

    fn publish_claim_time(&self, time: Option<Duration>) {
        let Inputs { raft, state, report, claim_time, .. } = &self.inputs;
        let first = raft.timing();
        let ttl = state.borrow().timing(first).ttl;
        report.send(Fact::ArbiterNotice(
            Code::ArbiterSlow,
            time.and_then(|time| slow_claim(time, ttl)),
        ));
        claim_time.send_replace(time);
    }

    fn publish(&self, arbiter: Option<Arc<dyn Arbiter>>, condition: Option<Condition>) {
        let is_approved = condition.is_none();
        if self.inputs.report.send(Fact::ArbiterTest(condition.clone()))
            && let Some(fault) = condition.filter(|found| found.code != Code::ArbiterUntested)
        {
            tracing::warn!("{}", fault.text());
        }
        if arbiter.is_none() || !is_approved {
            self.publish_claim_time(None);
            self.inputs.report.send(Fact::ArbiterNotice(Code::ArbiterOnOtherNetwork, None));
        }
        self.configured
            .send_replace(arbiter.map(|arbiter| ConfiguredArbiter { arbiter, is_approved }));
    }
}

fn vips(config: &Config) -> BTreeSet<IpAddr> {
    config.instances.values().flat_map(Instance::vips).map(|vip| vip.address).collect()
}
