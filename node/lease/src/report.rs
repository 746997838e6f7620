//! Passes facts from any thread to the member's one [`ReportWriter`], and publishes its report.

use std::sync::{Arc, Mutex, PoisonError};

use leasehold_model::MemberReport;
use leasehold_node_core::lease::report::{Fact, ReportWriter, Update};
use leasehold_raft::clock::{boot_now, unix_ms};
use tokio::sync::watch;

#[derive(Clone, Debug, Default)]
pub struct ReportSender {
    writer: Arc<Mutex<ReportWriter>>,
    published: watch::Sender<MemberReport>,
}

impl ReportSender {
    #[must_use]
    pub fn new(first: MemberReport) -> Self {
        let published = watch::Sender::new(first.clone());
        Self { writer: Arc::new(Mutex::new(ReportWriter::new(first))), published }
    }

    /// Updates the report, and returns whether it changed. Readers see the change when this returns.
    pub fn send(&self, fact: Fact) -> bool {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let update = writer.handle(fact, boot_now(), unix_ms());
        if update != Update::None {
            // Copy first, because the lease thread must not wait for the channel.
            let report = writer.report().clone();
            self.published.send_if_modified(|published| {
                *published = report;
                update == Update::Urgent
            });
        }
        update != Update::None
    }

    #[must_use]
    pub fn borrow(&self) -> watch::Ref<'_, MemberReport> {
        self.published.borrow()
    }

    /// A receiver that wakes for each urgent change from now on.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<MemberReport> {
        self.published.subscribe()
    }
}
