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
        // The log of a killed daemon may end in the middle of a UTF-8 character.
        let text = fs::read(&path)?;
        let text = String::from_utf8_lossy(&text);
        reports.extend(of_log(&text, node, run));
    }
    reports.sort_by_key(|report| report.seen_ns);
    Ok(reports)
}

/// Reports when one run of a daemon first applied each grant, and when the grant was cleared.
fn of_log(text: &str, node: &str, run: u64) -> Vec<LeaseReport> {
    let mut known = BTreeSet::new();
    let mut reports = Vec::new();
    for grant in LoggedGrant::all(text.lines()) {
        let LoggedGrant { applied_ns, cleared_ns, instance, epoch, holder } = grant;
        let report = |word, channel: &str, seen_ns| {
            let source = Source { node: node.to_owned(), run, channel: channel.to_owned() };
            let (group, holder) = (instance.clone(), holder.clone());
            LeaseReport { seen_ns, source, word, group, epoch, holder }
        };
        let applied = report(LeaseEvent::Holds, "log", applied_ns);
        if known.insert(name(&applied)) {
            reports.push(applied);
            reports.extend(cleared_ns.map(|at_ns| report(LeaseEvent::Cleared, "cleared", at_ns)));
        }
    }
    reports
}

fn name(report: &LeaseReport) -> (String, u64, String) {
    (report.group.clone(), report.epoch, report.holder.clone())
}

/// Whether the logs contain every grant that status polling saw. False if the logs contain no
/// cleared grant at all, which means that the daemon does not log them.
pub(super) fn has_all(grants: &[LeaseReport], reports: &[LeaseReport]) -> bool {
    let known: BTreeSet<_> = grants.iter().map(name).collect();
    grants.iter().any(|grant| grant.word == LeaseEvent::Cleared)
        && reports.iter().all(|report| known.contains(&name(report)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_read_as_a_daemon_writes_it() {
        let line = "2026-11-21T22:08:20.400422Z DEBUG leasehold::grants: granted boot_ns=87 \
                    epoch=30 waits=true holder=\"ds1\" group=\"VI_1\"";
        let cleared = "DEBUG leasehold::grants: cleared boot_ns=95 index=31";
        let read = |lines: &[&str]| of_log(&lines.join("\n"), "ds2", 3);
        let report = LeaseReport {
            seen_ns: 87,
            source: Source { node: "ds2".to_owned(), run: 3, channel: "log".to_owned() },
            word: LeaseEvent::Holds,
            group: "VI_1".to_owned(),
            epoch: 30,
            holder: "ds1".to_owned(),
        };
        assert_eq!(read(&[line, line]), [report]);
        let both = read(&[line, cleared]);
        assert_eq!((both[1].word, both[1].seen_ns, both[1].epoch), (LeaseEvent::Cleared, 95, 30));
        assert!(has_all(&both, &both) && has_all(&both, &[]) && !has_all(&both[..1], &[]));
        assert!(
            !has_all(&[], &[]) && !has_all(&both, &[LeaseReport { epoch: 31, ..both[0].clone() }])
        );
        assert_eq!(read(&[&line[..line.len() - 2]]), [], "cut short");
        assert_eq!(read(&[&line.replace("leasehold::grants", "leasehold::api")]), []);
    }
}
