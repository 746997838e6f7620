//! Fetches a member's part of the bundle, and removes the secrets from all parts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use anyhow::{anyhow, bail};
use leasehold_daemon::api::status::host_report::HostReport;
use leasehold_daemon::member::cluster_file::ClusterFile;
use leasehold_daemon::support::utc::utc;
use leasehold_node_config::redact::Redactor;
use leasehold_proto::control::{
    EventsRequest, ExportRequest, HistoryRequest, HostReportRequest, KernelTableRequest,
};
use leasehold_raft::clock::unix_ms;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::members::{Opened, Status, in_time, reply};
use super::redacted::Redacted;
use crate::commands::explain::explain_all;
use crate::support::client::{CallError, Client};

/// The latest revisions are included. The others are read only to learn their secrets.
const REVISIONS_SHOWN: usize = 3;

const EXPLANATIONS_MAX: usize = 50;

/// JSON stays text until it is printed. As a tree it would take ten times the memory.
pub(super) type Json = Box<RawValue>;

#[derive(Default)]
pub(super) struct Bundle {
    pub(super) redactor: Redactor,
    /// By member and topic. These still have secrets.
    members: BTreeMap<String, BTreeMap<&'static str, Json>>,
    /// The lines of revisions and cluster files, without secrets.
    documents: BTreeMap<String, Vec<String>>,
    /// The number and time of each revision that was read. After a fork, numbers are ambiguous.
    revisions: BTreeSet<(u64, u64)>,
    missing: Vec<String>,
}

impl Bundle {
    pub(super) fn lacks(&mut self, member: &str, topic: &str, why: &dyn Display) {
        self.missing.push(format!("{topic} of {member}: {why}"));
    }

    pub(super) fn has(&self, member: &str, topic: &str) -> bool {
        self.members.get(member).is_some_and(|topics| topics.contains_key(topic))
    }

    pub(super) fn add(&mut self, member: &str, topic: &'static str, value: anyhow::Result<Json>) {
        match value {
            Ok(value) => {
                self.members.entry(member.to_owned()).or_default().extend([(topic, value)])
            }
            Err(error) => self.lacks(member, topic, &error),
        }
    }

    pub(super) async fn add_member(&mut self, name: &str, opened: Opened) {
        let Opened { mut client, status, json } = opened;
        match self.history(&mut client).await {
            Ok(history) => self.add(name, "history", Ok(history)),
            // Without the configurations, their secrets could not be found in the rest.
            Err(error) => return self.lacks(name, "all", &error),
        }
        self.add(name, "events", in_time(events(&mut client)).await.flatten());
        if status.cluster.leader.as_deref() == Some(name) {
            self.add(name, "explain", explanations(&mut client, &status).await);
        }
        // A witness and a kernel without IPVS have no table.
        if !status.virtual_servers.is_empty()
            && let Ok(table) = reply(client.kernel_table(KernelTableRequest {})).await
        {
            self.add(name, "ipvs", RawValue::from_string(table.json).map_err(Into::into));
        }
        self.add(name, "status", RawValue::from_string(json).map_err(Into::into));
        let host = reply(client.host_report(HostReportRequest {})).await;
        match host.and_then(|host| Ok(serde_json::from_str(&host.json)?)) {
            Ok(host) => self.add_host(name, host),
            Err(error) => self.lacks(name, "log", &error),
        }
    }

    pub(super) fn add_host(&mut self, name: &str, mut host: HostReport) {
        host.missing.iter().for_each(|(topic, why)| self.lacks(name, topic, why));
        match host.cluster_file.map(|text| self.redact_cluster_file(&text)) {
            Some(Ok(text)) => self.add_document(format!("cluster file of {name}"), &text),
            Some(Err(why)) => self.lacks(name, "cluster file", &why),
            None => {}
        }
        if let Some(journal) = host.topics.get_mut("journal") {
            journal.retain(|line| begins_message(line));
        }
        self.add(name, "host", to_raw_value(&host.topics).map_err(Into::into));
    }

    /// A file that would be refused is left out, since any of its values may be a misplaced secret.
    fn redact_cluster_file(&mut self, text: &str) -> Result<String, String> {
        let redacted = self.redactor.document(text)?;
        let file = ClusterFile::parse("cluster.toml".as_ref(), text);
        file.and_then(|file| file.config()).map_err(|refused| refused.to_string())?;
        Ok(redacted)
    }

    fn add_document(&mut self, title: String, text: &str) {
        self.documents.insert(title, text.lines().map(str::to_owned).collect());
    }

    /// Lists the member's revisions, and reads those that no other member had.
    async fn history(&mut self, client: &mut Client) -> anyhow::Result<Json> {
        let history = reply(client.history(HistoryRequest { local: true, limit: 0 })).await?;
        let mut lines = Vec::new();
        // The oldest comes first, because the next change may drop it.
        for (age, revision) in history.revisions.iter().enumerate().rev() {
            let number = revision.number;
            let at = revision.at_unix_ms;
            let title = format!("revision {number} of {}", utc(at));
            lines.push(format!("{title} by {}: {}", revision.author, revision.message));
            if self.revisions.contains(&(number, at)) {
                continue;
            }
            let request =
                ExportRequest { local: true, revision: Some(number), may_hide_secrets: false };
            let exported = reply(client.export(request)).await?.toml;
            let text =
                self.redactor.document(&exported).map_err(|why| anyhow!("{title}: {why}"))?;
            self.revisions.insert((number, at));
            if age < REVISIONS_SHOWN {
                self.add_document(title, &text);
            }
        }
        Ok(to_raw_value(&lines)?)
    }

    /// What could not be read, without secrets.
    pub(super) fn gaps(&self) -> Vec<String> {
        self.missing.iter().map(|gap| self.redactor.message(gap)).collect()
    }

    /// The bundle as it is printed. Its secrets are removed while it is serialized.
    pub(super) fn redacted(&self) -> anyhow::Result<impl Serialize> {
        if self.members.is_empty()
            && let Some(gap) = self.missing.first()
        {
            bail!("the bundle would lack {gap}");
        }
        let members = self.members.iter().map(|(name, topics)| {
            (
                name,
                topics
                    .iter()
                    .map(|(topic, json)| (*topic, Redacted::new(&self.redactor, json)))
                    .collect(),
            )
        });
        Ok(Printed {
            created: utc(unix_ms()),
            documents: &self.documents,
            members: members.collect(),
            missing: self.gaps(),
            version: env!("CARGO_PKG_VERSION"),
        })
    }
}

#[derive(Serialize)]
struct Printed<'a> {
    created: String,
    documents: &'a BTreeMap<String, Vec<String>>,
    members: BTreeMap<&'a String, BTreeMap<&'static str, Redacted<'a>>>,
    missing: Vec<String>,
    version: &'static str,
}

/// Whether a line of the journal begins a message. Other lines may quote a file: journalctl indents
/// the further lines of an entry, and a refused `systemctl reload` logs a difference line by line.
fn begins_message(line: &str) -> bool {
    let is_message =
        |(_, text): (_, &str)| text.starts_with(|c: char| c.is_alphanumeric() || c == '/');
    !line.starts_with(' ') && line.split_once("]: ").is_some_and(is_message)
}

async fn events(client: &mut Client) -> anyhow::Result<Json> {
    let mut stream = reply(client.events(EventsRequest::default())).await?;
    let mut lines = Vec::new();
    while let Some(event) = stream.message().await? {
        lines.push(format!("{} {}", utc(event.at_unix_ms), event.text));
    }
    Ok(to_raw_value(&lines)?)
}

/// Explains the first instances, beginning with those that nobody serves.
async fn explanations(client: &mut Client, status: &Status) -> anyhow::Result<Json> {
    let all = status.instances.iter();
    let unserved = all.clone().filter(|instance| instance.unserved.is_some());
    let served = all.filter(|instance| instance.unserved.is_none());
    let names = unserved.chain(served).take(EXPLANATIONS_MAX).map(|instance| instance.name.clone());
    let explained =
        in_time(explain_all(client, &Vec::from_iter(names))).await?.map_err(CallError)?;
    let lines = Vec::from_iter(explained.iter().flat_map(|explanation| explanation.text.lines()));
    Ok(to_raw_value(&lines)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_the_journal_quotes_is_left_out() {
        let logged = ["refused", "+  \"KEY=S3\",", "   \"S3\",", "auth_pass = \"S3\""];
        let mut journal = logged.map(|text| format!("12:00 ds1 leasehold[7]: {text}")).to_vec();
        journal.push("      S3".to_owned());
        let (mut bundle, mut host) = (Bundle::default(), HostReport::default());
        host.topics.insert("journal".to_owned(), journal);
        bundle.add_host("ds1", host);
        let text = serde_json::to_string(&bundle.redacted().unwrap()).unwrap();
        assert!(text.contains("refused") && !text.contains("S3"), "{text}");
    }
}
