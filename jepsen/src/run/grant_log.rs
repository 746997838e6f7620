//! Collects every grant from the daemons' logs, since polling a member's status can miss some.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use leasehold_lab::cluster::LoggedGrant;

use crate::history::{LeaseEvent, LeaseReport, Source};

/// Reads the grants from all logs in `folder`. The logs are named `NODE.START.log`. Each grant is
/// logged by some member, either before that member exits or after it restarts.
pub(super) fn all(folder: &Path) -> io::Result<Vec<LeaseReport>> {
    let mut reports = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_stem().map(|name| name.to_string_lossy().into_owned());
        let Some((node, start)) = name.as_deref().and_then(|name| name.rsplit_once('.')) else {
            continue;
        };
        let Ok(run) = start.parse() else { continue };
        let source = Source { node: node.to_owned(), run, channel: "log".to_owned() };
        // The log of a killed daemon may end in the middle of a UTF-8 character.
        let text = fs::read(&path)?;
        let text = String::from_utf8_lossy(&text);
        reports.extend(first(text.lines().filter_map(|line| grant(line, &source))));
    }
    reports.sort_by_key(|report| report.seen_ns);
    Ok(reports)
}

/// Keeps only the first report of each grant.
fn first(all: impl Iterator<Item = LeaseReport>) -> impl Iterator<Item = LeaseReport> {
    let mut known = BTreeSet::new();
    all.filter(move |report| known.insert(name(report)))
}

fn name(report: &LeaseReport) -> (String, u64, String) {
    (report.group.clone(), report.epoch, report.holder.clone())
}

/// Whether the logs contain every grant that status polling saw. False if the logs contain no grant
/// at all, which means that the daemon does not log grants.
pub(super) fn has_all(grants: &[LeaseReport], reports: &[LeaseReport]) -> bool {
    let known: BTreeSet<_> = grants.iter().map(name).collect();
    !known.is_empty() && reports.iter().all(|report| known.contains(&name(report)))
}

fn grant(line: &str, source: &Source) -> Option<LeaseReport> {
    let LoggedGrant { applied_ns, instance: group, epoch, holder } = LoggedGrant::parse(line)?;
    let (seen_ns, source) = (applied_ns, source.clone());
    Some(LeaseReport { seen_ns, source, word: LeaseEvent::Holds, group, epoch, holder })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_read_as_a_daemon_writes_it() {
        let source = Source { node: "ds2".to_owned(), run: 3, channel: "log".to_owned() };
        let line = "2026-11-21T22:08:20.400422Z DEBUG leasehold::grants: granted boot_ns=87 \
                    epoch=30 holder=\"ds1\" group=\"VI_1\"";
        let report = LeaseReport {
            seen_ns: 87,
            source: source.clone(),
            word: LeaseEvent::Holds,
            group: "VI_1".to_owned(),
            epoch: 30,
            holder: "ds1".to_owned(),
        };
        assert_eq!(grant(line, &source), Some(report));
        let read = grant(line, &source).into_iter().collect::<Vec<_>>();
        let twice = [read.clone(), read.clone()].concat();
        assert_eq!(first(twice.into_iter()).collect::<Vec<_>>(), read);
        assert!(has_all(&read, &read) && has_all(&read, &[]));
        assert!(
            !has_all(&[], &[]) && !has_all(&read, &[LeaseReport { epoch: 31, ..read[0].clone() }])
        );
        assert_eq!(grant(&line[..line.len() - 20], &source), None, "cut short");
        assert_eq!(grant(&line.replace("leasehold::grants", "leasehold::api"), &source), None);
    }
}
