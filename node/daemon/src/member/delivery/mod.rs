//! Sends one mail or one HTTP post, for notifications and alerts alike. The callers retry.

mod host_name;
mod post;
mod relay;
mod smtp;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use leasehold_model::{Alerts, Backoff, SecretUrl};
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::observability::alerts::webhook_name;
use leasehold_node_lease::ReportSender;
use tokio::sync::watch;

use crate::support::http::{Client, host_and_port, proxy};
use host_name::HostName;
pub(crate) use post::Post;
pub(crate) use smtp::Mail;

/// A channel is reported after this many failures in a row.
const FAILING_AFTER: u32 = 3;

/// The time between two lookups of the servers. It is the longest once all have succeeded.
const LOOKUPS: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(900));

const SECRET_BYTES_MAX: u64 = 8192;

/// The error of a server that has answered, and will answer the same again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(pub(crate) String);

/// The error of a server that has got the whole message. Another attempt may repeat the message.
#[derive(Debug, thiserror::Error)]
#[error("no reply within {0:?}")]
pub(crate) struct Unanswered(Duration);

/// The error of a mail that only some recipients have got.
#[derive(Debug, thiserror::Error)]
#[error("the mail did not reach {why}")]
pub(crate) struct PartlySent {
    /// The recipients who got it in this attempt.
    pub(crate) reached: Vec<String>,
    /// The relay refuses all others for good.
    is_final: bool,
    why: String,
}

impl Refused {
    /// Whether another attempt would end with the same error.
    pub(crate) fn is_in(error: &anyhow::Error) -> bool {
        error.is::<Self>() || error.downcast_ref::<PartlySent>().is_some_and(|sent| sent.is_final)
    }
}

/// All clones share the known addresses and the record of failures.
#[derive(Clone, Default)]
pub(crate) struct Delivery {
    client: Client,
    host_name: HostName,
    report: ReportSender,
    settings: watch::Sender<Alerts>,
    /// For each channel: the failures in a row, and the last reason.
    failures: watch::Sender<BTreeMap<String, (u32, String)>>,
}

impl Delivery {
    pub(crate) fn new(report: ReportSender) -> Self {
        Self { report, ..Self::default() }
    }

    /// Keeps the condition `channel_failing` up to date. An attempt with outdated settings does
    /// not count. Returns the number of failures in a row.
    pub(crate) fn record(&self, used: &Alerts, channel: &str, result: &anyhow::Result<()>) -> u32 {
        if *used != *self.settings.borrow() {
            return 0;
        }
        self.update(|all| {
            let count = all.remove(channel).map_or(0, |(count, _)| count);
            if let Err(error) = result {
                let (why, least) = match error.is::<PartlySent>() {
                    // Such a mail may not be retried, so report it at once.
                    true => (format!("{error:#}"), FAILING_AFTER),
                    false => (format!("sending by {channel} keeps failing: {error:#}"), 0),
                };
                all.insert(channel.to_owned(), (count.saturating_add(1).max(least), why));
            }
        });
        self.failures.borrow().get(channel).map_or(0, |(count, _)| *count)
    }

    pub(crate) fn record_webhook(&self, url: &SecretUrl, result: &anyhow::Result<()>) {
        let settings = self.settings.borrow().clone();
        if let Some(index) = settings.webhook.iter().position(|known| known == url) {
            self.record(&settings, &webhook_name(index), result);
        }
    }

    /// Returns whether the settings are new. The failures so far are then forgotten.
    pub(crate) fn handle_settings(&self, settings: &Alerts) -> bool {
        let is_new = *settings != *self.settings.borrow();
        if is_new {
            self.settings.send_replace(settings.clone());
            self.update(BTreeMap::clear);
        }
        is_new
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<String, (u32, String)>)) {
        self.failures.send_modify(|all| {
            change(all);
            let failing = all.iter().filter(|(_, (count, _))| *count >= FAILING_AFTER);
            let failing = failing.map(|(channel, (_, why))| (channel.clone(), why.clone()));
            self.report.send(Fact::FailingChannels(failing.collect()));
        });
    }

    /// Looks the servers up ahead of need, since the resolver may be behind a VIP.
    pub(crate) async fn keep_resolved(self) {
        let mut changes = self.settings.subscribe();
        let mut retries = 0_u32;
        loop {
            let settings = changes.borrow_and_update().clone();
            let are_known = self.resolve_servers(&settings).await;
            let pause = if are_known { LOOKUPS.longest } else { LOOKUPS.delay(retries) };
            let has_changed = tokio::time::timeout(pause, changes.changed()).await.is_ok();
            retries = if has_changed { 0 } else { retries.saturating_add(1) };
        }
    }

    /// Returns whether all addresses are known.
    async fn resolve_servers(&self, settings: &Alerts) -> bool {
        let Alerts { smtp_server, webhook, slack, ntfy, alertmanager, .. } = settings;
        let mut servers = Vec::from_iter(smtp_server.as_ref().map(|relay| relay.host_and_port()));
        let mut are_known = true;
        for url in webhook.iter().chain(slack).chain(ntfy).chain(alertmanager) {
            let url = post::read_url(url).await;
            are_known &= url.is_ok();
            if let Ok(url) = url {
                servers.push(host_and_port(&url));
                servers.extend(proxy::for_url(&url).map(|proxy| host_and_port(proxy.uri())));
            }
        }
        if smtp_server.is_some() {
            self.host_name.get().await;
        }
        for (host, port) in servers {
            are_known &= self.client.resolve(&host, port).await.is_ok();
        }
        are_known
    }
}

/// Reads a password or a URL. A systemd credential named after the path goes first, because the
/// packaged witness can read no file of root's.
async fn read_secret(path: &str) -> anyhow::Result<String> {
    let configured = Path::new(path).to_owned();
    let name = path.trim_start_matches('/').replace('/', "_");
    let read = move || {
        let credential =
            std::env::var_os("CREDENTIALS_DIRECTORY").map(|folder| Path::new(&folder).join(name));
        let path = credential.filter(|path| path.exists()).unwrap_or(configured);
        // Opening a pipe would block.
        ensure!(fs::metadata(&path)?.is_file(), "it is not a regular file");
        let text = io::read_to_string(File::open(path)?.take(SECRET_BYTES_MAX))?;
        let line = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        ensure!(line.lines().count() == 1, "it must have exactly one line");
        Ok(line.to_owned())
    };
    tokio::task::spawn_blocking(read).await?.with_context(|| format!("reading {path}"))
}
