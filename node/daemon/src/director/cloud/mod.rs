//! The cloud thread: has a provider attach an instance's addresses to its holder.
//!
//! Each instance has its own task and connections, so a slow call delays nothing else.

mod aws;
mod command;
mod hetzner;
mod http;
pub(super) mod preflight;
mod provider;
mod task;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use leasehold_dataplane::Sources;
use leasehold_model::{AttachmentStatus, Condition, Config, Epoch, Role};
use leasehold_node_core::host::serving::attachment::{Attachment, Intervals};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::{Outages, ReportSender};
use leasehold_raft::identity::SavedFile;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::holding::Holding;
use crate::member::events::Reporter;
use crate::support::paced::Paced;
pub use provider::private_vips;
use provider::{Addresses, Provider, Target};
use task::{Context, Task};

#[derive(Clone)]
pub(crate) struct Inputs {
    pub(crate) name: String,
    pub(crate) state: Paced<Arc<State>>,
    pub(crate) holding: Holding,
    pub(crate) liveness: watch::Receiver<Liveness>,
    pub(crate) sources: Sources,
    pub(crate) report: ReportSender,
    pub(crate) reporter: Reporter,
    pub(crate) outages: Outages,
}

/// What the tasks report, by instance.
type Statuses = BTreeMap<String, (AttachmentStatus, Option<Condition>)>;

/// Each instance's addresses that were last seen here, and the lease under which they came.
///
/// If the provider is down after a restart, nothing else can tell where the lease belongs. The
/// record only ranks directors that lack access, and the first read corrects it.
type Record = BTreeMap<String, (Addresses, Epoch)>;

struct RunningTask {
    target: Target,
    context: watch::Sender<Context>,
    handle: JoinHandle<()>,
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// Runs until the daemon stops.
pub(crate) async fn run(mut inputs: Inputs, data_dir: PathBuf) {
    let loss = "only the provider can tell where the addresses are";
    let saved = SavedFile::ATTACHMENTS.keep_saved::<Record>(data_dir, loss);
    let mut restored = saved.borrow().clone();
    let (statuses, mut changes) = watch::channel(Statuses::new());
    let mut tasks = BTreeMap::<String, RunningTask>::new();
    let mut config = Arc::<Config>::default();
    let mut directors = 0;
    loop {
        let state = inputs.state.borrow_and_update().clone();
        let count = state.members.values().filter(|member| member.role == Role::Director).count();
        if !Arc::ptr_eq(&state.config, &config) || count != directors {
            (config, directors) = (state.config.clone(), count);
            reconcile(&mut tasks, &mut restored, (&config, directors), &inputs, &statuses);
        }
        tokio::select! {
            changed = inputs.state.changed() => if changed.is_err() { return },
            _ = changes.changed() => {
                let all = changes.borrow_and_update().clone();
                let record = record_of(&tasks, &all);
                if *saved.borrow() != record {
                    saved.send_replace(record);
                }
                inputs.report.send(Fact::Attachments(all));
            }
        }
    }
}

fn record_of(tasks: &BTreeMap<String, RunningTask>, statuses: &Statuses) -> Record {
    let entry = |(name, task): (&String, &RunningTask)| {
        Some((name.clone(), (task.target.addresses(), statuses.get(name)?.0.epoch?)))
    };
    tasks.iter().filter_map(entry).collect()
}

/// Replaces the tasks whose settings have changed.
fn reconcile(
    tasks: &mut BTreeMap<String, RunningTask>,
    restored: &mut Record,
    (config, directors): (&Config, usize),
    inputs: &Inputs,
    statuses: &watch::Sender<Statuses>,
) {
    let targets = Target::all(config, &inputs.name);
    let vips = private_vips(config, &inputs.name);
    let ended: Vec<_> =
        tasks.extract_if(.., |name, task| targets.get(name) != Some(&task.target)).collect();
    let (before, mut after) = (statuses.borrow().clone(), Statuses::new());
    for (name, target) in targets {
        let wanted = Context {
            intervals: Intervals::of(&target.cloud, config, directors),
            vips_of_interface: vips.get(&*target.interface).cloned().unwrap_or_default(),
        };
        if let Some(task) = tasks.get(&name) {
            task.context.send_replace(wanted);
            after.insert(name.clone(), before[&name].clone());
            continue;
        }
        let addresses = target.addresses();
        let same = ended.iter().filter(|(_, old)| old.target.addresses() == addresses);
        let known = same.max_by_key(|(old, _)| *old == name).map(|(old, _)| before[old].0);
        let epoch =
            restored.remove(&name).and_then(|(saved, epoch)| (saved == addresses).then_some(epoch));
        let status = known.unwrap_or(AttachmentStatus { epoch, ..AttachmentStatus::default() });
        let attachment = Attachment::resume(status);
        after.insert(name.clone(), (attachment.status(), None));
        let (context, reader) = watch::channel(wanted);
        let instance = name.clone();
        let inputs = inputs.clone();
        let statuses = statuses.clone();
        let provider = Provider::new(target.clone(), &inputs.sources);
        let failed_members = [].into();
        let task = Task { instance, inputs, context: reader, statuses, attachment, failed_members };
        let handle = tokio::spawn(task.run(provider));
        tasks.insert(name, RunningTask { target, context, handle });
    }
    statuses.send_replace(after);
}
