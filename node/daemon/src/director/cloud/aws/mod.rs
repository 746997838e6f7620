//! AWS: secondary private addresses, an Elastic IP or routes.

mod api;

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, ensure};
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{AwsSettings, BootNanos, Network, Problem};
use leasehold_node_core::host::serving::attachment::{Location, Outcome};
use leasehold_node_core::placement::timers::{CLOUD_CONFIRMS_WITHIN, CLOUD_DOUBT_LASTS};
use roxmltree::Node;

use super::http::Client;
use super::provider::{Owners, Permit, Target};
use api::{Api, MORE_ROOM, Machine, Query, items, parse, text};

/// Every instance type allows this many addresses on an interface.
const LEAST_ROOM: usize = 2;

pub(super) struct Aws {
    settings: AwsSettings,
    target: Target,
    api: Api,
    /// What the last read found elsewhere, and no call has asked for since.
    missing: Vec<Resource>,
    /// No read has missed a private address since they were last all here.
    had_all: bool,
    /// Until when private addresses may be on their way here.
    expects_until: BootNanos,
    /// How many addresses the instance type allows on an interface.
    room: Option<usize>,
    /// A role that may not ask for it would otherwise be refused in every test.
    reads_room_at: BootNanos,
}

/// What one call attaches.
enum Resource {
    PrivateAddresses(Vec<IpAddr>),
    ElasticIp(String),
    Route { table: String, vip: IpAddr },
}

impl Resource {
    fn attach_to(&self, machine: &Machine) -> Query {
        let query = match self {
            Self::PrivateAddresses(vips) => Query::new("AssignPrivateIpAddresses")
                .with_list("PrivateIpAddress", vips)
                .with("AllowReassignment", true),
            Self::ElasticIp(allocation) => Query::new("AssociateAddress")
                .with("AllocationId", allocation)
                .with("AllowReassociation", true),
            Self::Route { table, vip } => {
                let key =
                    if vip.is_ipv4() { "DestinationCidrBlock" } else { "DestinationIpv6CidrBlock" };
                Query::new("ReplaceRoute").with("RouteTableId", table).with(key, host_route(*vip))
            }
        };
        query.with("NetworkInterfaceId", &machine.interface_id)
    }
}

impl Aws {
    pub(super) fn new(settings: AwsSettings, target: Target, client: Client) -> Self {
        let api = Api::new(settings.urls.clone(), target.interface.clone(), client);
        let (missing, expects_until, room, reads_room_at) = Default::default();
        Self { settings, target, api, missing, had_all: true, expects_until, room, reads_room_at }
    }

    pub(super) async fn read(&mut self) -> anyhow::Result<Outcome> {
        let machine = self.api.machine().await?;
        if is_private(&self.settings) {
            return Ok(Outcome::Read(self.read_private(&machine).await?, 1));
        }
        let mut places = self.places(&machine).await?;
        let total = places.len();
        places.retain(|(_, place)| place.as_ref() != Some(&machine.interface_id));
        self.missing = places.into_iter().map(|(resource, _)| resource).collect();
        Ok(Outcome::Read(Location::of(self.missing.len(), total), 1))
    }

    pub(super) async fn attach(&mut self, permit: &Permit) -> anyhow::Result<Outcome> {
        let machine = self.api.machine().await?;
        if self.missing.is_empty() {
            self.missing = self.resources(&self.target.vips);
        }
        while let Some(resource) = self.missing.last() {
            self.api.request(resource.attach_to(&machine), Some(permit)).await?;
            self.missing.pop();
        }
        self.expects_until = boot_now().after(CLOUD_CONFIRMS_WITHIN);
        Ok(Outcome::Accepted)
    }

    pub(super) async fn test(&mut self, vips_of_interface: &[IpAddr]) -> anyhow::Result<Outcome> {
        let machine = self.api.machine().await?;
        if self.settings.elastic_ip.is_none() {
            let id = &machine.interface_id;
            let reply = self.describe_interface(&machine).await?;
            // `AssignPrivateIpAddresses` has no dry run.
            if is_private(&self.settings) {
                self.check_subnet(&machine).await?;
                let assigned = private_addresses(parse(&reply)?.root());
                return self.check_room(vips_of_interface, &machine, &assigned).await;
            }
            let why = format!("{id} drops routed traffic");
            let remedy = "turn its source/destination check off";
            ensure!(
                api::find(&reply, "sourceDestCheck").as_deref() != Some("true"),
                Problem::new(why, remedy)
            );
        }
        for resource in self.resources(self.target.vips.get(..1).unwrap_or_default()) {
            self.api.request(resource.attach_to(&machine).with("DryRun", true), None).await?;
        }
        Ok(Outcome::Tested(None))
    }

    pub(super) async fn owners(&mut self) -> anyhow::Result<Owners> {
        let machine = self.api.machine().await?;
        let mut owners = Owners::new();
        for (resource, place) in self.places(&machine).await? {
            let Some(place) = place else { continue };
            let names = match resource {
                Resource::PrivateAddresses(vips) => vips.iter().map(IpAddr::to_string).collect(),
                Resource::ElasticIp(allocation) => vec![allocation],
                Resource::Route { vip, .. } => vec![vip.to_string()],
            };
            let other = (place != machine.interface_id).then_some(place);
            owners.extend(names.into_iter().map(|name| (name, other.clone())));
        }
        Ok(owners)
    }

    fn resources(&self, vips: &[IpAddr]) -> Vec<Resource> {
        if is_private(&self.settings) {
            return vec![Resource::PrivateAddresses(vips.to_vec())];
        }
        let routes = self.settings.route_tables.iter().flat_map(|table| {
            vips.iter().map(|vip| Resource::Route { table: table.clone(), vip: *vip })
        });
        routes.chain(self.settings.elastic_ip.clone().map(Resource::ElasticIp)).collect()
    }

    /// The interface of each resource. The requests set no page size, so AWS sends one page.
    async fn places(&mut self, own: &Machine) -> anyhow::Result<Vec<(Resource, Option<String>)>> {
        let tables = &self.settings.route_tables;
        let vips = self.target.vips.clone();
        let query = match &self.settings.elastic_ip {
            Some(id) => Query::new("DescribeAddresses").with("AllocationId.1", id),
            None if tables.is_empty() => Query::new("DescribeNetworkInterfaces")
                .with("Filter.1.Name", "addresses.private-ip-address")
                .with_list("Filter.1.Value", &vips),
            None => Query::new("DescribeRouteTables").with_list("RouteTableId", tables),
        };
        let reply = self.api.request(query, None).await?;
        // Another VPC can have the same private address.
        let subnet = match is_private(&self.settings) {
            true => api::find(&self.describe_interface(own).await?, "subnetId"),
            false => None,
        };
        let document = parse(&reply)?;
        let mut places = Vec::new();
        let root = document.root_element();
        let resources = match is_private(&self.settings) {
            true => vips.iter().map(|vip| Resource::PrivateAddresses(vec![*vip])).collect(),
            false => self.resources(&vips),
        };
        for resource in resources {
            let item = match &resource {
                Resource::PrivateAddresses(vips) => items(root, "networkInterfaceSet")
                    .filter(|item| text(*item, "subnetId") == subnet.as_deref())
                    .find(|item| private_addresses(*item).contains(&vips[0])),
                Resource::ElasticIp(id) => {
                    let fault = Problem::new(format!("{id} does not exist"), "correct elastic_ip");
                    Some(items(root, "addressesSet").next().context(fault)?)
                }
                Resource::Route { table, vip } => Some(route(root, table, *vip)?)
                    .filter(|route| text(*route, "state") != Some("blackhole")),
            };
            let place = item.and_then(|item| text(item, "networkInterfaceId"));
            places.push((resource, place.map(str::to_owned)));
        }
        Ok(places)
    }

    /// A reassignment is asynchronous, and only the metadata shows that it is complete. But the
    /// metadata can lag far behind, so the API decides where an address is.
    async fn read_private(&mut self, machine: &Machine) -> anyhow::Result<Location> {
        let path = format!("{}/local-ipv4s", machine.interface_path);
        let listed = self.api.metadata(&machine.token, &path).await?;
        let listed: BTreeSet<IpAddr> = listed.split_whitespace().flat_map(str::parse).collect();
        let vips = BTreeSet::from_iter(self.target.vips.clone());
        let is_expected = self.had_all || boot_now() < self.expects_until;
        let mut missing = vips.clone();
        if is_expected || !vips.is_disjoint(&listed) {
            missing = match self.describe_interface(machine).await {
                // Nothing says that the addresses have left, and the next test reports the failure.
                Err(_) if self.had_all && !vips.is_disjoint(&listed) => &vips - &listed,
                reply => &vips - &private_addresses(parse(&reply?)?.root()),
            };
        }
        let location = Location::of(missing.len(), vips.len());
        if self.had_all && self.expects_until > BootNanos(0) {
            // If this reply is stale, the next read must ask the API again.
            self.expects_until = boot_now().after(CLOUD_CONFIRMS_WITHIN);
        }
        self.had_all = missing.is_empty();
        let missing = Resource::PrivateAddresses(Vec::from_iter(missing));
        self.missing = Vec::from_iter((!self.had_all).then_some(missing));
        Ok(if self.had_all && !vips.is_subset(&listed) { Location::Arriving } else { location })
    }

    async fn describe_interface(&mut self, machine: &Machine) -> anyhow::Result<String> {
        let query = Query::new("DescribeNetworkInterfaces");
        self.api.request(query.with("NetworkInterfaceId.1", &machine.interface_id), None).await
    }

    async fn check_subnet(&mut self, machine: &Machine) -> anyhow::Result<()> {
        let path = format!("{}/subnet-ipv4-cidr-block", machine.interface_path);
        let subnet = self.api.metadata(&machine.token, &path).await?;
        let (address, prefix) = subnet.split_once('/').context("the metadata has no subnet")?;
        let network = Network::of(address.parse()?, prefix.parse()?);
        let remedy = "across subnets, use route_tables or elastic_ip";
        for vip in &self.target.vips {
            let why = format!("{vip} is not in its subnet {subnet}");
            ensure!(network.contains(*vip), Problem::new(why, remedy));
        }
        Ok(())
    }

    /// Fails if this instance's VIPs do not fit, and warns if those of all instances do not.
    async fn check_room(
        &mut self,
        vips_of_interface: &[IpAddr],
        own: &Machine,
        has: &BTreeSet<IpAddr>,
    ) -> anyhow::Result<Outcome> {
        let with = |vips: &[IpAddr]| BTreeSet::from_iter(has.iter().chain(vips)).len();
        let alone = with(&self.target.vips);
        let all = with(vips_of_interface);
        if self.room.is_none()
            && all > LEAST_ROOM.max(has.len())
            && boot_now() >= self.reads_room_at
        {
            self.reads_room_at = boot_now().after(CLOUD_DOUBT_LASTS);
            self.room = self.read_room(own).await;
        }
        let name = &self.target.interface;
        let room = self.room.unwrap_or(usize::MAX);
        let why = format!("{name} has room for {room} addresses, and needs {all} with all VIPs");
        ensure!(alone <= room, Problem::new(why, MORE_ROOM));
        Ok(Outcome::Tested((all > room).then(|| Problem::new(why, MORE_ROOM))))
    }

    /// A role need not allow this call.
    async fn read_room(&mut self, machine: &Machine) -> Option<usize> {
        let kind = self.api.metadata(&machine.token, "instance-type").await.ok()?;
        let query = Query::new("DescribeInstanceTypes").with("InstanceType.1", kind);
        let reply = self.api.request(query, None).await.ok()?;
        api::find(&reply, "ipv4AddressesPerInterface")?.parse().ok()
    }
}

/// Whether the VIPs are secondary private addresses.
pub(super) fn is_private(settings: &AwsSettings) -> bool {
    settings.elastic_ip.is_none() && settings.route_tables.is_empty()
}

fn private_addresses(interface: Node<'_, '_>) -> BTreeSet<IpAddr> {
    interface
        .descendants()
        .filter_map(|node| text(node, "privateIpAddress")?.parse().ok())
        .collect()
}

fn route<'a>(reply: Node<'a, 'a>, table: &str, vip: IpAddr) -> anyhow::Result<Node<'a, 'a>> {
    let to = host_route(vip);
    let keys = ["destinationCidrBlock", "destinationIpv6CidrBlock"];
    let remedy = "create it, with any director as its target";
    items(reply, "routeTableSet")
        .filter(|item| text(*item, "routeTableId") == Some(table))
        .flat_map(|item| items(item, "routeSet"))
        .find(|route| keys.iter().any(|key| text(*route, key) == Some(&to)))
        .context(Problem::new(format!("{table} has no route to {to}"), remedy))
}

fn host_route(vip: IpAddr) -> String {
    format!("{vip}/{}", if vip.is_ipv4() { 32 } else { 128 })
}
