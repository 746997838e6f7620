//! Addresses that a cloud provider must attach to the holder: the settings, and a director's report.

use serde::{Deserialize, Serialize};

use crate::{Epoch, Script, SecretUrl};

/// Who attaches an instance's addresses. No variant contains credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cloud {
    Aws(AwsSettings),
    Hetzner(HetznerSettings),
    Command(CloudCommands),
}

impl Cloud {
    /// The value of the setting `provider`.
    #[must_use]
    pub fn provider(&self) -> &'static str {
        match self {
            Self::Aws(_) => "aws",
            Self::Hetzner(_) => "hetzner",
            Self::Command(_) => "command",
        }
    }
}

/// Without `elastic_ip` and `route_tables`, the VIPs are secondary private addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AwsSettings {
    /// An allocation ID.
    pub elastic_ip: Option<String>,
    /// The IDs of the tables that have a host route for each VIP.
    pub route_tables: Vec<String>,
    pub urls: CloudUrls,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HetznerSettings {
    pub token_file: Option<String>,
    pub urls: CloudUrls,
}

/// Replacements for a provider's own endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CloudUrls {
    pub api_url: Option<SecretUrl>,
    pub metadata_url: Option<SecretUrl>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloudCommands {
    pub attach: Script,
    pub check: Script,
    pub interval_ms: u32,
    pub timeout_ms: u32,
}

/// What a director knows about the cloud addresses of one instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachmentStatus {
    /// The director has had access to the provider.
    pub is_tested: bool,
    /// The lease under which addresses came here. It stays until all are seen elsewhere.
    pub epoch: Option<Epoch>,
    /// The provider has shown them here under that lease.
    pub is_confirmed: bool,
    /// That was so long ago that the other members' client probes have seen it.
    pub is_settled: bool,
}

impl AttachmentStatus {
    #[must_use]
    pub fn confirms(&self, epoch: Epoch) -> bool {
        self.is_confirmed && self.epoch == Some(epoch)
    }
}
