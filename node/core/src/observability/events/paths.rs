//! Detects a path to a voter that fails while the voter still replies on another path. If no path
//! works, the voter itself is reported as unreachable.

use std::collections::BTreeSet;

use leasehold_model::NodeId;

use crate::lease::renewals::{Path, PathStatus};

/// The paths that were last reported as down.
#[derive(Debug, Default)]
pub struct PathWatch(BTreeSet<(NodeId, Path)>);

impl PathWatch {
    /// Returns the changes to report. A change counts only if both samples show it, because the
    /// paths to a returning voter come up one after another.
    pub fn handle_samples(
        &mut self,
        first: &[PathStatus],
        second: &[PathStatus],
    ) -> Vec<PathStatus> {
        self.0.retain(|down| second.iter().any(|status| (status.voter, status.path) == *down));
        let is_news = |status: &&PathStatus| match status.is_up {
            true => self.0.remove(&(status.voter, status.path)),
            false => {
                [first, second].iter().all(|sample| status.is_degraded(sample))
                    && self.0.insert((status.voter, status.path))
            }
        };
        second.iter().filter(|status| first.contains(status)).filter(is_news).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: Path = Path::Link { interface: 2, mac: [2; 6] };

    fn sample(link: bool, tls: bool) -> [PathStatus; 2] {
        [(LINK, link), (Path::Tls, tls)].map(|(path, is_up)| PathStatus {
            voter: NodeId(2),
            path,
            is_up,
        })
    }

    #[test]
    fn a_path_is_reported_once_and_only_while_its_voter_replies() {
        let mut watch = PathWatch::default();
        let (dead, degraded, well) =
            (sample(false, false), sample(false, true), sample(true, true));
        assert_eq!(watch.handle_samples(&dead, &dead), []);
        assert_eq!(watch.handle_samples(&dead, &degraded), [], "the voter is just returning");
        assert_eq!(watch.handle_samples(&well, &well), []);
        assert_eq!(watch.handle_samples(&degraded, &degraded), [degraded[0]]);
        assert_eq!(watch.handle_samples(&degraded, &degraded), []);
        assert_eq!(watch.handle_samples(&well, &well), [well[0]]);
    }
}
