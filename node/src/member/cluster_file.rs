//! Reads the cluster file and its secret, and builds the messages between its hosts.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use leasehold_model::{Config, Role};
use leasehold_node_config::cluster_file::{self, ListedMember};
use leasehold_node_config::{document, text};
use leasehold_node_core::bootstrap::HostState;
use leasehold_proto::peer::Signed;
use leasehold_raft::identity::{Purpose, SharedSecret, check_address, check_name};
use leasehold_raft::lease::Profile;
use serde::{Deserialize, Serialize};
use tonic::Status;

pub(crate) const DEFAULT_PATH: &str = "/etc/leasehold/cluster.toml";

/// The secret's file, in the directory of the cluster file.
const DEFAULT_SECRET: &str = "secret";

pub(crate) struct ClusterFile {
    pub(crate) members: Vec<ListedMember>,
    pub(crate) profile: Profile,
    pub(crate) secret_path: PathBuf,
    name: String,
    document: String,
}

impl ClusterFile {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let bytes = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        Self::parse(path, &text::decode(&bytes))
    }

    pub(crate) fn parse(path: &Path, text: &str) -> anyhow::Result<Self> {
        let (name, (section, document)) = (path.display().to_string(), cluster_file::split(text));
        let section = cluster_file::parse(&name, &section).map_err(|error| anyhow!("{error}"))?;
        let members = section.members();
        for member in &members {
            let checked = check_name(&member.name).and_then(|()| check_address(&member.address));
            checked.with_context(|| name.clone())?;
        }
        let profile = section.profile.as_deref().unwrap_or("default").parse::<Profile>();
        let secret = section.secret_file.as_deref().unwrap_or(DEFAULT_SECRET);
        Ok(Self {
            members,
            profile: profile.with_context(|| name.clone())?,
            secret_path: path.parent().unwrap_or(path).join(secret),
            name,
            document,
        })
    }

    pub(crate) fn secret(&self) -> anyhow::Result<SharedSecret> {
        Ok(SharedSecret::read(&self.secret_path)?)
    }

    /// The first configuration, if the file has one.
    pub(crate) fn config(&self) -> anyhow::Result<Option<Config>> {
        let (config, diagnostics) = document::parse_toml(&self.name, &self.document);
        if let Some(error) = diagnostics.iter().find(|diagnostic| diagnostic.is_error()) {
            bail!("{error}");
        }
        Ok(config.filter(|config| *config != Config::default()))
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
