//! Decides when to repeat a failed `notify_master`, for instances with `retry_notify_master`.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::Backoff;
use tokio::time::Instant;

use super::notification::Key;

/// Cloud APIs limit the rate of calls.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

/// The scripts `S` that have not succeeded since their instance became MASTER.
pub(super) struct Retries<S> {
    pending: BTreeMap<Key, Pending<S>>,
    takeovers: u64,
}

struct Pending<S> {
    /// Tells this takeover's script from an earlier one that is still running.
    takeover: u64,
    failures: u32,
    last_failure: Option<String>,
    next: Option<(Instant, S)>,
}

impl<S> Retries<S> {
    pub(super) fn new() -> Self {
        Self { pending: BTreeMap::new(), takeovers: 0 }
    }

    /// Returns the number of the takeover.
    pub(super) fn begin(&mut self, key: &Key) -> u64 {
        self.takeovers += 1;
        self.pending.insert(
            key.clone(),
            Pending { takeover: self.takeovers, failures: 0, last_failure: None, next: None },
        );
        self.takeovers
    }

    pub(super) fn is_pending(&self, key: &Key, takeover: u64) -> bool {
        self.pending.get(key).is_some_and(|pending| pending.takeover == takeover)
    }

    pub(super) fn cancel(&mut self, key: &Key) {
        self.pending.remove(key);
    }

    pub(super) fn handle_end(
        &mut self,
        key: &Key,
        takeover: u64,
        script: S,
        failure: Option<String>,
        now: Instant,
    ) {
        let Some(pending) =
            self.pending.get_mut(key).filter(|pending| pending.takeover == takeover)
        else {
            return;
        };
        if failure.is_none() {
            return self.cancel(key);
        }
        pending.next = Some((now + BACKOFF.delay(pending.failures), script));
        pending.failures = pending.failures.saturating_add(1);
        pending.last_failure = failure;
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.values().filter_map(|pending| Some(pending.next.as_ref()?.0)).min()
    }

    /// Takes a script that is due to run again. It waits on while its lease is not open: after a
    /// freeze, the notification that cancels it may come later than its timer.
    pub(super) fn poll_due(
        &mut self,
        now: Instant,
        is_open: impl Fn(&Key) -> bool,
    ) -> Option<(Key, S)> {
        self.pending.iter_mut().find_map(|(key, pending)| {
            let (due, _) = pending.next.as_mut()?;
            if *due <= now && !is_open(key) {
                *due = now + BACKOFF.first;
            }
            pending.next.take_if(|(due, _)| *due <= now).map(|(_, script)| (key.clone(), script))
        })
    }

    /// The last failure of each script, by instance.
    pub(super) fn failures(&self) -> BTreeMap<String, String> {
        let named = |(key, pending): (&Key, &Pending<S>)| {
            let Key::Instance(name) = key else { return None };
            Some((name.clone(), pending.last_failure.clone()?))
        };
        self.pending.iter().filter_map(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_repeated_only_while_its_lease_is_open() {
        let (mut retries, key, failed) =
            (Retries::new(), Key::Instance("web".to_owned()), Instant::now());
        let takeover = retries.begin(&key);
        retries.handle_end(&key, takeover, (), Some("failed".to_owned()), failed);
        let thawed = failed + Duration::from_secs(5);
        assert!(retries.poll_due(thawed, |_| false).is_none());
        assert_eq!(retries.poll_timeout(), Some(thawed + BACKOFF.first));
        assert!(retries.poll_due(thawed + BACKOFF.first, |_| true).is_some());
    }
}
