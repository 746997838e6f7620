//! Tests the access that a new configuration needs, and asks who has the addresses that it adds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures::future::join_all;
use leasehold_dataplane::Sources;
use leasehold_model::{Code, Condition, Config};
use leasehold_node_core::changes::plan::Findings;
use leasehold_node_core::host::serving::attachment::{Call, Fault, Outcome};
use leasehold_node_core::placement::timers::PREFLIGHT_CHECK_WITHIN;
use tokio::time::timeout;

use super::provider::{Owners, Provider, Target, private_vips};

/// The owners of an instance's added addresses, and warnings.
type Tried = Result<(Owners, Vec<String>), Fault>;

/// Tries the instances whose `cloud` has changed, and moves nothing.
pub(crate) async fn probe(
    before: &Config,
    after: &Config,
    name: &str,
    sources: &Sources,
) -> BTreeMap<String, Tried> {
    let (mut old, mut new) = (Target::all(before, name), Target::all(after, name));
    let known = &Target::with_excluded(before, name).values().flat_map(Target::names).collect();
    new.retain(|instance, target| old.remove(instance).as_ref() != Some(target));
    let vips = &private_vips(after, name);
    let tries = new.into_iter().map(|(instance, target)| async move {
        let vips = vips.get(&*target.interface).map_or(&[][..], Vec::as_slice);
        let tried = timeout(PREFLIGHT_CHECK_WITHIN, try_target(target, vips, known, sources)).await;
        let late = |_| Err(Fault::new("the cloud provider did not answer in time"));
        (instance, tried.unwrap_or_else(late))
    });
    let removed = old.into_keys().map(|instance| (instance, Ok(Default::default())));
    join_all(tries).await.into_iter().chain(removed).collect()
}

async fn try_target(
    target: Target,
    vips: &[IpAddr],
    known: &BTreeSet<String>,
    sources: &Sources,
) -> Tried {
    let added = Vec::from_iter(target.names().filter(|name| !known.contains(name)));
    let mut provider = Provider::new(target, sources);
    let mut warnings = Vec::new();
    provider.call(Call::Read, None, vips).await?;
    if let Outcome::Tested(Some(warning)) = provider.call(Call::Test, None, vips).await? {
        warnings.push(warning.to_string());
    }
    let owners = if added.is_empty() { Ok(Owners::new()) } else { provider.owners().await };
    if let Err(why) = &owners {
        warnings.push(format!("can't tell if another host has {}: {why}", added.join(", ")));
    }
    Ok((owners.into_iter().flatten().filter(|(name, _)| added.contains(name)).collect(), warnings))
}

pub(crate) fn add_results(results: BTreeMap<String, Tried>, found: &mut Findings) {
    let Findings { report, cloud_owners, warnings, .. } = found;
    report.conditions.retain(|instance, found| {
        found.code != Code::CloudFailed || instance.is_none_or(|name| !results.contains_key(name))
    });
    for (name, tried) in results {
        match tried {
            // Unlike `CloudFailed`, this counts even if every director has it.
            Err(fault) => report
                .conditions
                .insert(Some(&name), Condition::new(Code::BindFailed, fault.problem)),
            Ok((owners, more)) => {
                report.attachments.entry(name).or_default().is_tested = true;
                cloud_owners.extend(owners);
                warnings.extend(more);
            }
        }
    }
}
