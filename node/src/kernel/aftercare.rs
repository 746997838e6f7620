//! What is looked at after a takeover, and may take its time: settings that make VIPs misbehave,
//! and others on this machine or its links that stand in their way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_dataplane::fence::Fence;
use leasehold_dataplane::plan::Binding;
use leasehold_dataplane::{probe, sysctl};
use leasehold_model::Zoned;
use leasehold_node_core::member::Desired;
use tokio::sync::{mpsc, watch};

/// A machine on the link answers a question at once.
const RIVALS_ANSWER_WITHIN: Duration = Duration::from_millis(300);

/// Addresses that the fences of other nodes drop here, and the words for it.
type Fenced = BTreeMap<Zoned, String>;

pub(crate) struct Aftercare {
    desired: watch::Receiver<Desired>,
    /// Where this node's fence is pinned, if it has one.
    pin_dir: Option<PathBuf>,
    /// Interfaces whose settings were looked at.
    judged: BTreeSet<String>,
    /// The newest look counts: one waits at most.
    found: mpsc::Sender<Fenced>,
    fenced: mpsc::Receiver<Fenced>,
}

impl Aftercare {
    pub(crate) fn new(desired: watch::Receiver<Desired>, pin_dir: Option<PathBuf>) -> Self {
        let (found, fenced) = mpsc::channel(1);
        Self { desired, pin_dir, judged: BTreeSet::new(), found, fenced }
    }

    pub(crate) fn begin(&mut self, taken: &[Binding]) {
        self.judge_settings(taken);
        self.look_for_rivals(taken);
        self.look_for_other_fences();
    }

    /// Resolves when a look for other fences is over.
    pub(crate) async fn fenced(&mut self) -> Option<Fenced> {
        self.fenced.recv().await
    }

    /// Says once what makes VIPs on an interface misbehave.
    fn judge_settings(&mut self, taken: &[Binding]) {
        for one in taken {
            if self.judged.insert(one.interface.clone()) {
                for sysctl::Finding { name, is, should_be, why } in sysctl::check(&one.interface) {
                    tracing::warn!("{name} is {is}, better {should_be}: {why}");
                }
            }
        }
    }

    /// The fence of a node that is no more, of this machine's, would go on dropping our VIPs, held
    /// here or not.
    pub(crate) fn look_for_other_fences(&self) {
        let Some(pin_dir) = self.pin_dir.clone() else { return };
        // While another look is under way, its answer will do.
        let Ok(found) = self.found.clone().try_reserve_owned() else { return };
        let vips = self.desired.borrow().owned.clone();
        let ours = move |vip: &Zoned| vips.contains(vip);
        // It asks the kernel for every program that is loaded.
        tokio::task::spawn_blocking(move || match Fence::obstructing(&pin_dir, ours) {
            Ok(others) => {
                let mut fenced = Fenced::new();
                for (path, addresses) in others {
                    let path = path.display();
                    let why = format!(
                        "the fence of another node, {path}, hangs here and drops {}; if that node \
                         is no more: leasehold doctor --remove-fence {path}",
                        addresses.first().map(ToString::to_string).unwrap_or_default()
                    );
                    fenced.extend(addresses.into_iter().map(|one| (one, why.clone())));
                }
                drop(found.send(fenced));
            }
            Err(error) => tracing::warn!(%error, "other fences could not be looked for"),
        });
    }

    /// Nobody else in the cluster answers now. A machine outside of it may, and the fence can't
    /// stop that one: all there is to do is to say so.
    fn look_for_rivals(&self, taken: &[Binding]) {
        let mut by_interface: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        for one in taken {
            by_interface.entry(one.interface.clone()).or_default().push(one.address);
        }
        for (interface, addresses) in by_interface {
            let desired = self.desired.clone();
            tokio::task::spawn_blocking(move || {
                let heard = probe::who_answers(&interface, &addresses, RIVALS_ANSWER_WITHIN);
                // A copy: whoever reads the log may be slow, and the lease thread writes here.
                let desired = desired.borrow().clone();
                for (address, rivals) in heard.unwrap_or_default() {
                    // It may be another director's by now.
                    if desired.bindings.iter().any(|one| one.address == address) {
                        let rivals: Vec<_> = rivals.iter().map(ToString::to_string).collect();
                        tracing::error!(
                            "{address} on {interface} is answered for by {} too, which is no \
                             director: take it from that machine",
                            rivals.join(" and ")
                        );
                    }
                }
            });
        }
    }
}
