//! Faults in which another program changes a director's kernel state.

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_lab::LabError;
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Effect, Outcome};

pub(super) fn address_removed(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    Box::new(AddressRemoved { instance: random.below(site.instances) })
}

pub(super) fn fence_detached(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    Box::new(FenceDetached { target: Target::director(random, site) })
}

/// Deletes a VIP on its holder with `ip addr del`.
#[derive(Debug)]
struct AddressRemoved {
    instance: usize,
}

impl Injector for AddressRemoved {
    fn legend(&self) -> String {
        format!("ip addr del of the VIP of instance {}", self.instance + 1)
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let holder = world.resolve(Target::Holder(self.instance))?;
        let vip = world.subjects[self.instance].vip;
        let done = world.host(holder).ip(&format!("addr del {vip}/24 dev eth0"));
        done.map_err(|error| Skipped::because(error.to_string()))?;
        Ok(InjectionResult::installed(vec![world.name(holder)], Effect::default()))
    }

    fn heal(&mut self, _: &mut World) -> Result<Outcome, LabError> {
        // The director must restore the address itself.
        Ok(Outcome::Installed)
    }
}

/// Detaches the fence's programs from a director's interfaces.
#[derive(Debug)]
struct FenceDetached {
    target: Target,
}

impl Injector for FenceDetached {
    fn legend(&self) -> String {
        format!("bpftool link detach, {:?}", self.target).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        let Ok(pins) = world.cluster.pin_dir(member) else {
            return Err(Skipped::because("the member has no data directory"));
        };
        if world.cluster.status(member).is_none() {
            return Err(Skipped::because("the member's daemon does not answer"));
        }
        let links = links(&pins);
        if links.is_empty() {
            return Err(Skipped::because(
                "no link is pinned: the kernel has no tcx, or the member is a witness",
            ));
        }
        let names = vec![world.name(member)];
        for link in links {
            let link = link.display().to_string();
            let words = ["link", "detach", "pinned", &link];
            match world.host(member).run("bpftool", &words) {
                Ok(_) => {}
                Err(error) if error.to_string().contains("failed to execute bpftool") => {
                    return Err(Skipped::because("bpftool is not installed"));
                }
                Err(error) => return Ok(InjectionResult::in_doubt(names, &error).unfenced()),
            }
        }
        Ok(InjectionResult::installed(names, Effect::default()).unfenced())
    }

    fn heal(&mut self, _: &mut World) -> Result<Outcome, LabError> {
        Ok(Outcome::Installed)
    }
}

/// Finds the pinned BPF links, which are named by interface number and direction.
fn links(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(links(&path));
        } else if path.to_string_lossy().ends_with("_in")
            || path.to_string_lossy().ends_with("_out")
        {
            found.push(path);
        }
    }
    found
}
