//! What all providers have in common: three calls, and the permit to change something.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::{Context, ensure};
use leasehold_dataplane::Sources;
use leasehold_model::{Alerts, BootNanos, Cloud, Config, Epoch, GroupId, Instance, Problem};
use leasehold_node_core::host::serving::attachment::{Call, Fault, Outcome};
use serde::{Deserialize, Serialize};

use super::aws::{Aws, is_private};
use super::command::Commands;
use super::hetzner::Hetzner;
use super::http::Client;
use crate::director::holding::Holding;

const LEASE_ENDED: &str = "the lease has ended";

/// All settings on which an instance's calls depend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) instance: String,
    pub(super) director: String,
    pub(super) interface: String,
    pub(super) vips: Vec<IpAddr>,
    pub(super) cloud: Cloud,
    /// Only the user, group and environment of commands.
    pub(super) alerts: Alerts,
}

/// What a target attaches, whatever its other settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Addresses {
    provider: String,
    interface: String,
    vips: Vec<IpAddr>,
    /// What else identifies them to the provider.
    resources: Vec<String>,
}

impl Target {
    pub(super) fn addresses(&self) -> Addresses {
        let resources = match &self.cloud {
            Cloud::Aws(aws) => aws.elastic_ip.iter().chain(&aws.route_tables).cloned().collect(),
            Cloud::Hetzner(_) => Vec::new(),
            Cloud::Command(commands) => vec![commands.check.command.clone()],
        };
        let interface = self.interface.clone();
        let vips = self.vips.clone();
        Addresses { provider: self.cloud.provider().to_owned(), interface, vips, resources }
    }

    /// The names that its addresses can have in [`Owners`].
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.vips.iter().map(IpAddr::to_string).chain(self.addresses().resources)
    }

    /// The targets of `director`, by instance.
    pub(super) fn all(config: &Config, director: &str) -> BTreeMap<String, Self> {
        let mut all = Self::with_excluded(config, director);
        config.never_held_by(director).into_iter().for_each(|name| drop(all.remove(name)));
        all
    }

    /// Like [`all`](Self::all), with the instances that `director` never holds.
    pub(super) fn with_excluded(config: &Config, director: &str) -> BTreeMap<String, Self> {
        let target = |(name, instance): (&String, &Instance)| {
            let cloud = instance.cloud.as_deref()?.clone();
            let is_command = matches!(cloud, Cloud::Command(_));
            let target = Self {
                instance: name.clone(),
                director: director.to_owned(),
                interface: instance.interface_at(director).to_owned(),
                vips: instance.vips().map(|vip| vip.address).collect(),
                cloud,
                alerts: if is_command {
                    config.global.alerts.of_scripts()
                } else {
                    Alerts::default()
                },
            };
            Some((name.clone(), target))
        };
        config.instances.iter().filter_map(target).collect()
    }
}

/// The VIPs that take up room on each of the director's interfaces in AWS.
pub fn private_vips<'a>(config: &'a Config, director: &'a str) -> BTreeMap<&'a str, Vec<IpAddr>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (_, instance) in config.instances_at(director) {
        if matches!(instance.cloud.as_deref(), Some(Cloud::Aws(aws)) if is_private(aws)) {
            let vips = instance.vips().map(|vip| vip.address);
            all.entry(instance.interface_at(director)).or_default().extend(vips);
        }
    }
    all
}

/// The addresses that are in use, each with its machine, or `None` for this one.
pub(super) type Owners = BTreeMap<String, Option<String>>;

/// The lease under which a call may move an address.
pub(super) struct Permit {
    holding: Holding,
    group: GroupId,
    pub(super) epoch: Epoch,
}

impl Permit {
    pub(super) fn new(holding: &Holding, group: GroupId) -> Option<Self> {
        holding.epoch(group).map(|epoch| Self { holding: holding.clone(), group, epoch })
    }

    /// The lease's deadline, for a call that another thread begins.
    pub(super) fn deadline(&self) -> anyhow::Result<BootNanos> {
        self.check()?;
        Ok(self.holding.open.borrow().get(&self.group).context(LEASE_ENDED)?.until)
    }

    /// Call this as late as possible before each request.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.holding.epoch(self.group) == Some(self.epoch), LEASE_ENDED);
        Ok(())
    }
}

pub(super) enum Provider {
    Aws(Box<Aws>),
    Hetzner(Box<Hetzner>),
    Command(Box<Commands>),
}

impl Provider {
    pub(super) fn new(target: Target, sources: &Sources) -> Self {
        let client = Client::new(sources.clone());
        match target.cloud.clone() {
            Cloud::Aws(settings) => Self::Aws(Aws::new(settings, target, client).into()),
            Cloud::Hetzner(settings) => {
                Self::Hetzner(Hetzner::new(settings, target.vips, client).into())
            }
            Cloud::Command(settings) => Self::Command(Commands::new(settings, target).into()),
        }
    }

    /// Dropping the future abandons the call.
    pub(super) async fn call(
        &mut self,
        call: Call,
        permit: Option<&Permit>,
        vips_of_interface: &[IpAddr],
    ) -> Result<Outcome, Fault> {
        let permit = || permit.ok_or_else(|| Fault::new(LEASE_ENDED));
        let result = match (self, call) {
            (Self::Aws(aws), Call::Read) => aws.read().await,
            (Self::Aws(aws), Call::Attach) => aws.attach(permit()?).await,
            (Self::Aws(aws), Call::Test) => aws.test(vips_of_interface).await,
            (Self::Hetzner(hetzner), Call::Read) => hetzner.read().await,
            (Self::Hetzner(hetzner), Call::Attach) => hetzner.attach(permit()?).await,
            (Self::Hetzner(hetzner), Call::Test) => hetzner.test().await,
            (Self::Command(commands), Call::Read) => commands.read().await,
            (Self::Command(commands), Call::Attach) => commands.attach(permit()?).await,
            (Self::Command(commands), Call::Test) => commands.test().await,
        };
        result.map_err(fault)
    }

    /// Call this after a read.
    pub(super) async fn owners(&mut self) -> Result<Owners, Fault> {
        match self {
            Self::Aws(aws) => aws.owners().await.map_err(fault),
            Self::Hetzner(hetzner) => Ok(hetzner.owners()),
            Self::Command(_) => Ok(Owners::new()),
        }
    }
}

fn fault(error: anyhow::Error) -> Fault {
    error
        .downcast()
        .or_else(|error| error.downcast::<Problem>().map(Fault::new))
        .unwrap_or_else(|error| Fault::new(format!("{error:#}")))
}
