//! Reads the cluster file and its secret, and builds the messages between its hosts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use leasehold_model::{Config, Role};
use leasehold_node_config::cluster_file::{self, ArbiterSetting, ClusterSection, ListedMember};
use leasehold_node_config::{Diagnostic, document, text};
use leasehold_node_core::changes::cluster_file::{Contents, Settings, TimingSetting};
use leasehold_node_core::quorum::bootstrap::HostState;
use leasehold_proto::peer::Signed;
use leasehold_raft::identity::{Purpose, SharedSecret, check_address, check_name};
use leasehold_raft::lease::{Profile, Timing};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::refused_file::RefusedFile;

pub const DEFAULT_PATH: &str = "/etc/leasehold/cluster.toml";

/// The secret's file, in the directory of the cluster file.
const DEFAULT_SECRET: &str = "secret";

pub struct ClusterFile {
    pub members: Vec<ListedMember>,
    pub(crate) profile: Option<Profile>,
    pub settings: Settings,
    /// The `[cluster]` section for other members. It lacks the arbiter, which never leaves this host.
    pub section: String,
    pub arbiter: Option<ArbiterSetting>,
    pub secret_path: PathBuf,
    pub(crate) has_secret_setting: bool,
    name: String,
    document: String,
}

impl ClusterFile {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Ok(Self::parse(path, &read_text(path)?)?)
    }

    pub fn parse(path: &Path, text: &str) -> Result<Self, RefusedFile> {
        let name = path.display().to_string();
        let (text, document) = cluster_file::split(text);
        let section = cluster_file::parse(&name, &text);
        let section = section.map_err(|error| RefusedFile::at(&name, &error))?;
        Self::of(path, section, document)
            .map_err(|error| RefusedFile::without_position(&name, &error))
    }

    fn of(path: &Path, mut section: ClusterSection, document: String) -> anyhow::Result<Self> {
        let arbiter = section.arbiter.take();
        let members = section.members();
        for member in &members {
            check_name(&member.name).and_then(|()| check_address(&member.address))?;
        }
        let profile = section.profile.as_deref().map(str::parse::<Profile>).transpose();
        let timing = section.timing.as_deref().map(parse_timing).transpose();
        let timing = timing.context("timing in [cluster]")?;
        let secret = section.secret_file.as_deref().unwrap_or(DEFAULT_SECRET);
        Ok(Self {
            members,
            profile: profile?,
            settings: Settings { timing, quorum: section.quorum },
            section: section.to_toml(),
            arbiter,
            secret_path: path.parent().unwrap_or(path).join(secret),
            has_secret_setting: section.secret_file.is_some(),
            name: path.display().to_string(),
            document,
        })
    }

    pub fn secret(&self) -> anyhow::Result<SharedSecret> {
        // The path is not shown, since the setting may be the secret itself by mistake.
        ensure!(
            !self.has_secret_setting || self.secret_path.try_exists().unwrap_or(true),
            "there is no secret in the file that secret_file names in {}; correct the setting, or \
             copy the secret there",
            self.name
        );
        Ok(SharedSecret::read(&self.secret_path)?)
    }

    /// The timing with which the cluster is founded. Hosts that need a long ttl need it from the start.
    pub fn first_timing(&self) -> Timing {
        let default = Timing::profile(Profile::Default);
        let stated = self.settings.timing.and_then(|setting| setting.timing().ok()?);
        let longer = stated.filter(|timing| timing.name().is_some() && timing.ttl > default.ttl);
        self.profile.map(Timing::profile).or(longer).unwrap_or(default)
    }

    /// The configuration, if the file has any.
    pub fn config(&self) -> Result<Option<Config>, RefusedFile> {
        let (config, mut diagnostics) = parse_document(&self.name, &self.document);
        diagnostics.extend(
            config.iter().flat_map(|config| cluster_file::check_together(&self.members, config)),
        );
        if let Some(error) = diagnostics.iter().find(|diagnostic| diagnostic.is_error()) {
            return Err(RefusedFile::at(&self.name, error));
        }
        Ok(config.filter(|config| *config != Config::default()))
    }

    pub(crate) fn contents(&self) -> Result<Contents, RefusedFile> {
        Ok(Contents { config: self.config()?.map(Arc::new), settings: self.settings })
    }
}

pub fn read_text(path: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(text::decode(&bytes))
}

/// Parses the configuration in a file's decoded text.
pub fn parse_document(name: &str, toml: &str) -> (Option<Config>, Vec<Diagnostic>) {
    match document::undecoded(name, toml) {
        Some(error) => (None, vec![error]),
        None => document::parse_toml(name, toml),
    }
}

/// Parses a profile, a ttl or `auto`.
pub fn parse_timing(text: &str) -> anyhow::Result<TimingSetting> {
    match crate::support::duration::parse_duration(text) {
        Some(ttl) => Ok(TimingSetting::of(Timing::with_ttl(ttl)?)),
        None if text == "auto" => Ok(TimingSetting::Auto),
        None => text
            .parse()
            .map(TimingSetting::Profile)
            .map_err(|unknown| anyhow!("{unknown}; \"auto\" or a ttl such as \"750ms\" works too")),
    }
}

/// The reply to an inquiry, which consists of a nonce.
#[derive(Serialize, Deserialize)]
pub(crate) struct InquiryReply {
    pub(crate) nonce: String,
    pub(crate) name: String,
    pub(crate) state: HostState,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Enrolment {
    pub(crate) member: ListedMember,
    /// The fingerprint of the CA, so that the message is valid for one cluster only.
    pub(crate) ca: String,
    pub(crate) csr: Vec<u8>,
}

/// Replies to an inquiry, with the key that it was signed with.
pub(crate) fn reply_to_inquiry(
    secret: &SharedSecret,
    inquiry: &Signed,
    name: &str,
    state: HostState,
) -> Result<Signed, Status> {
    let role = signer(inquiry);
    let reply = secret.open(role, Purpose::Inquiry, inquiry).and_then(|nonce| {
        secret.sign(role, Purpose::Reply, &InquiryReply { nonce, name: name.to_owned(), state })
    });
    reply.ok_or_else(wrong_secret)
}

/// The role whose key a message claims to be signed with.
pub(crate) fn signer(message: &Signed) -> Role {
    if message.by_director { Role::Director } else { Role::Witness }
}

pub(crate) fn wrong_secret() -> Status {
    Status::unauthenticated("it has another secret")
}
