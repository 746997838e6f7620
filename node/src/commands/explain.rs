//! `explain`: which director holds an instance, and why.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::ensure;
use leasehold_daemon::support::out;
use leasehold_node_core::observability::status::{Instance, Status};
use leasehold_proto::control::{ExplainRequest, ExplainResponse};
use tonic::Code;

use super::show;
use crate::args::Explain;
use crate::support::client::{Client, Target, code_of};
use crate::support::progress::with_elapsed_time;
use crate::support::sheet::Sheet;

pub(crate) fn explain(target: &Target, args: &Explain) -> anyhow::Result<()> {
    let explanations = match &args.instance {
        Some(name) => by_name_or_vip(target, name, |names| fetch(target, names))?,
        None => fetch(target, instances(&show::fetch(target)?, None))?,
    };
    if args.json {
        return explanations.iter().try_for_each(|explanation| out::data(&explanation.json));
    }
    if explanations.is_empty() {
        out::note("no instances are configured");
    }
    let mut sheet = Sheet::for_stdout();
    for explanation in &explanations {
        sheet.gap();
        sheet.labelled_lines(&explanation.text);
    }
    out::text(&sheet.text)
}

/// Runs `call` with the instances that `name` stands for.
///
/// Tries `name` as a name first, because an instance may be named like an address.
pub(crate) fn by_name_or_vip<T>(
    target: &Target,
    name: &str,
    call: impl Fn(Vec<String>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    match (call(vec![name.to_owned()]), address(name)) {
        (Err(error), Some(vip)) if code_of(&error) == Some(Code::NotFound) => {
            let names = instances(&show::fetch(target)?, Some(vip));
            ensure!(!names.is_empty(), "no instance has the VIP {vip}; see `leasehold status`");
            call(names)
        }
        (result, _) => result,
    }
}

fn fetch(target: &Target, names: Vec<String>) -> anyhow::Result<Vec<ExplainResponse>> {
    target.call(async |mut client| {
        with_elapsed_time("asking the leader", explain_all(&mut client, &names)).await
    })
}

pub(super) async fn explain_all(
    client: &mut Client,
    names: &[String],
) -> tonic::Result<Vec<ExplainResponse>> {
    let mut all = Vec::new();
    while let Some([instance, further @ ..]) = names.get(all.len()..) {
        let request = ExplainRequest { instance: instance.clone(), further: further.to_vec() };
        let mut first = client.explain(request).await?.into_inner();
        let further = std::mem::take(&mut first.further);
        all.extend([first].into_iter().chain(further));
    }
    Ok(all)
}

/// The names of the instances that have `vip`, or of all instances. The instances of a sync group
/// share one explanation, so only the first is listed.
fn instances(status: &Status, vip: Option<IpAddr>) -> Vec<String> {
    let mut groups = BTreeSet::new();
    let has_vip = |instance: &&Instance| {
        vip.is_none() || instance.vips.iter().any(|text| address(text) == vip)
    };
    status
        .instances
        .iter()
        .filter(has_vip)
        .filter(|instance| groups.insert(instance.group))
        .map(|instance| instance.name.clone())
        .collect()
}

/// Parses an address, and ignores any prefix length after it.
fn address(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status() -> Status {
        let document = json!({"instances": [
            {"name": "front", "group": 1, "vips": ["192.168.1.100/24"]},
            {"name": "back", "group": 1, "vips": ["10.0.0.1/24"]},
            {"name": "six", "group": 2, "vips": ["192.168.1.10/24", "2001:db8::1/64"]},
            {"name": "empty", "group": 3, "vips": []},
        ]});
        leasehold_daemon::support::status::decode(&document.to_string()).unwrap()
    }

    #[test]
    fn without_an_argument_each_group_is_explained_once() {
        assert_eq!(instances(&status(), None), ["front", "six", "empty"]);
    }

    #[test]
    fn a_vip_selects_its_instance() {
        let with = |vip: &str| instances(&status(), Some(address(vip).unwrap()));
        assert_eq!(with("10.0.0.1"), ["back"]);
        assert_eq!(with("192.168.1.10/24"), ["six"]);
        assert_eq!(with("2001:db8:0::1"), ["six"]);
        assert_eq!(with("192.168.1.1"), [""; 0]);
    }
}
