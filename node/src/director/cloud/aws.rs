//! AWS: secondary private addresses, an Elastic IP or routes, through EC2's Query API. The
//! credentials are those of the machine's role, from the metadata service (IMDSv2).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings};
use aws_sigv4::sign::v4::SigningParams;
use hyper::{Request, StatusCode, header};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::frame::Mac;
use leasehold_model::{AwsSettings, BootNanos, Network};
use leasehold_node_core::serving::attachment::{Location, Outcome};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roxmltree::{Document, Node};
use serde_json::Value;

use super::http::{Client, METADATA_URL, Reply, origin, printable};
use super::provider::{Permit, Target};

const API_VERSION: &str = "2016-11-15";

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// How long metadata is kept. AWS offers new credentials five minutes before the old expire.
const METADATA_KEPT: Duration = Duration::from_secs(60);
const TOKEN_SECONDS: u32 = 600;

pub(super) struct Aws {
    settings: AwsSettings,
    interface: String,
    vips: Vec<IpAddr>,
    client: Client,
    machine: Option<Arc<Machine>>,
    role: Option<Arc<Role>>,
    /// What the last read found elsewhere.
    missing: Vec<Resource>,
}

/// What the metadata service says about this machine.
struct Machine {
    token: String,
    /// The path of the interface's metadata.
    interface_path: String,
    interface_id: String,
    read_at: BootNanos,
}

struct Role {
    credentials: Credentials,
    region: String,
    /// `amazonaws.com`, except in China and other partitions.
    domain: String,
}

/// What one call attaches.
#[derive(Clone)]
enum Resource {
    PrivateAddresses(Vec<IpAddr>),
    ElasticIp(String),
    Route { table: String, vip: IpAddr },
}

/// An action of the API, with its encoded parameters.
struct Query {
    action: &'static str,
    body: String,
}

impl Query {
    fn new(action: &'static str) -> Self {
        Self { action, body: format!("Action={action}&Version={API_VERSION}") }
    }

    fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.body += &format!("&{key}={}", utf8_percent_encode(&value.to_string(), ESCAPED));
        self
    }

    fn with_list(self, key: &str, values: &[impl ToString]) -> Self {
        (1..).zip(values).fold(self, |query, (nth, value)| {
            query.with(&format!("{key}.{nth}"), value.to_string())
        })
    }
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
    pub(super) fn new(
        settings: AwsSettings,
        Target { interface, vips, .. }: Target,
        client: Client,
    ) -> Self {
        Self { settings, interface, vips, client, machine: None, role: None, missing: Vec::new() }
    }

    /// The requests name their resources by ID and set no page size, so AWS does not page the replies.
    pub(super) async fn read(&mut self) -> anyhow::Result<Outcome> {
        let machine = self.machine().await?;
        let location = if let Some(allocation) = self.settings.elastic_ip.clone() {
            let query = Query::new("DescribeAddresses").with_list("AllocationId", &[&allocation]);
            let reply = self.request(query, None).await?;
            let document = parse(&reply)?;
            let address = items(document.root_element(), "addressesSet").next();
            let address = address
                .with_context(|| format!("{allocation} does not exist; correct elastic_ip"))?;
            let is_here = text(address, "networkInterfaceId") == Some(&machine.interface_id);
            self.missing = Vec::from_iter((!is_here).then_some(Resource::ElasticIp(allocation)));
            Location::of(self.missing.len(), 1)
        } else if self.settings.route_tables.is_empty() {
            let vips = self.missing_private_addresses(&machine).await?;
            let missing = vips.len();
            self.missing =
                Vec::from_iter((missing > 0).then_some(Resource::PrivateAddresses(vips)));
            Location::of(missing, self.vips.len())
        } else {
            let query = Query::new("DescribeRouteTables")
                .with_list("RouteTableId", &self.settings.route_tables);
            let reply = self.request(query, None).await?;
            self.missing = self.missing_routes(&parse(&reply)?, &machine)?;
            Location::of(self.missing.len(), self.settings.route_tables.len() * self.vips.len())
        };
        Ok(Outcome::Read { location, pages: 1 })
    }

    pub(super) async fn attach(&mut self, permit: &Permit) -> anyhow::Result<()> {
        let machine = self.machine().await?;
        for resource in self.missing.clone() {
            self.request(resource.attach_to(&machine), Some(permit)).await?;
        }
        Ok(())
    }

    pub(super) async fn test(&mut self) -> anyhow::Result<()> {
        let machine = self.machine().await?;
        let dry_run = |resource: Resource| resource.attach_to(&machine).with("DryRun", true);
        if let Some(allocation) = self.settings.elastic_ip.clone() {
            return self.request(dry_run(Resource::ElasticIp(allocation)), None).await.map(drop);
        }
        let (id, reply) = (&machine.interface_id, self.describe_interface(&machine).await?);
        // `AssignPrivateIpAddresses` has no dry run.
        if self.settings.route_tables.is_empty() {
            return self.check_subnet(&machine).await;
        }
        let is_checked = items(parse(&reply)?.root_element(), "networkInterfaceSet")
            .any(|interface| text(interface, "sourceDestCheck") == Some("true"));
        ensure!(!is_checked, "{id} drops routed traffic; turn its source/destination check off");
        let vip = *self.vips.first().context("the instance has no VIP")?;
        for table in self.settings.route_tables.clone() {
            self.request(dry_run(Resource::Route { table, vip }), None).await?;
        }
        Ok(())
    }

    /// A reassignment is asynchronous, and only the metadata shows that it is complete. But the
    /// metadata can still list an address that has left, so the API must not disagree.
    async fn missing_private_addresses(
        &mut self,
        machine: &Machine,
    ) -> anyhow::Result<Vec<IpAddr>> {
        let listed = self
            .metadata(&machine.token, &format!("{}/local-ipv4s", machine.interface_path))
            .await?;
        let (here, mut missing): (Vec<_>, Vec<_>) = self
            .vips
            .iter()
            .partition(|vip| listed.split_whitespace().any(|word| word.parse() == Ok(**vip)));
        if !here.is_empty() {
            let reply = match self.describe_interface(machine).await {
                // Nothing says that the addresses have left, and the next test reports the failure.
                Err(_) if self.missing.is_empty() => return Ok(missing),
                result => result?,
            };
            let reply = parse(&reply)?;
            let assigned =
                reply.descendants().filter_map(|node| text(node, "privateIpAddress")?.parse().ok());
            let assigned: Vec<IpAddr> = assigned.collect();
            missing.extend(here.into_iter().filter(|vip| !assigned.contains(vip)));
        }
        Ok(missing)
    }

    async fn describe_interface(&mut self, machine: &Machine) -> anyhow::Result<String> {
        let query = Query::new("DescribeNetworkInterfaces");
        self.request(query.with_list("NetworkInterfaceId", &[&machine.interface_id]), None).await
    }

    async fn check_subnet(&mut self, machine: &Machine) -> anyhow::Result<()> {
        let path = format!("{}/subnet-ipv4-cidr-block", machine.interface_path);
        let subnet = self.metadata(&machine.token, &path).await?;
        let (address, prefix) = subnet.split_once('/').context("the metadata has no subnet")?;
        let network = Network::of(address.parse()?, prefix.parse()?);
        for vip in &self.vips {
            ensure!(
                network.contains(*vip),
                "{vip} is not in its subnet {subnet}; across subnets, use route_tables or elastic_ip"
            );
        }
        Ok(())
    }

    fn missing_routes(
        &self,
        reply: &Document<'_>,
        machine: &Machine,
    ) -> anyhow::Result<Vec<Resource>> {
        let mut missing = Vec::new();
        for table in &self.settings.route_tables {
            let found = items(reply.root_element(), "routeTableSet")
                .find(|item| text(*item, "routeTableId") == Some(table));
            for vip in &self.vips {
                let destination = host_route(*vip);
                let route =
                    found.into_iter().flat_map(|item| items(item, "routeSet")).find(|route| {
                        text(*route, "destinationCidrBlock")
                            .or(text(*route, "destinationIpv6CidrBlock"))
                            == Some(&destination)
                    });
                let route = route.with_context(|| format!("{table} has no route to {destination}; create it, with any director as its target"))?;
                if text(route, "networkInterfaceId") != Some(&machine.interface_id)
                    || text(route, "state") == Some("blackhole")
                {
                    missing.push(Resource::Route { table: table.clone(), vip: *vip });
                }
            }
        }
        Ok(missing)
    }

    /// Returns the reply's XML.
    async fn request(
        &mut self,
        Query { action, body }: Query,
        permit: Option<&Permit>,
    ) -> anyhow::Result<String> {
        let role = self.role().await?;
        let regional = format!("https://ec2.{}.{}", role.region, role.domain);
        let url = format!("{}/", origin(self.settings.urls.api_url.as_ref(), &regional));
        let mut request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded; charset=utf-8")
            .body(body)?;
        sign(&mut request, &role, "ec2", SystemTime::now())?;
        let Reply { status, body } = self.client.send(request, permit).await?;
        if status.is_success() {
            return Ok(body);
        }
        // Only the code is shown, because the message can quote the request's credentials.
        let code = parse(&body).ok().and_then(|reply| {
            reply.descendants().find_map(|node| text(node, "Code")).map(printable)
        });
        let code = code.unwrap_or_else(|| format!("HTTP {status}"));
        if code == "DryRunOperation" {
            return Ok(body);
        }
        self.role = None;
        bail!("AWS answers {action} with {code}; {}", remedy(&code))
    }

    async fn machine(&mut self) -> anyhow::Result<Arc<Machine>> {
        if let Some(machine) = &self.machine
            && boot_now().since(machine.read_at) < METADATA_KEPT
        {
            return Ok(machine.clone());
        }
        let (read_at, url) = (boot_now(), self.metadata_url("api/token"));
        let request = Request::put(url)
            .header("x-aws-ec2-metadata-token-ttl-seconds", TOKEN_SECONDS)
            .header(header::CONTENT_LENGTH, 0)
            .body(String::new())?;
        let Reply { status, body: token } = self.client.send(request, None).await?;
        ensure!(
            status.is_success(),
            "the metadata service answers HTTP {status}; enable it for this machine"
        );
        let interface_path = format!("network/interfaces/macs/{}", mac_of(&self.interface)?);
        let interface_id = self.metadata(&token, &format!("{interface_path}/interface-id")).await?;
        self.role = None;
        Ok(self
            .machine
            .insert(Machine { token, interface_path, interface_id, read_at }.into())
            .clone())
    }

    async fn role(&mut self) -> anyhow::Result<Arc<Role>> {
        let token = &self.machine().await?.token;
        if let Some(role) = &self.role {
            return Ok(role.clone());
        }
        let region = printable(&self.metadata(token, "placement/region").await?);
        let domain = printable(&self.metadata(token, "services/domain").await?);
        let name = self.metadata(token, "iam/security-credentials/").await?;
        let document = self.metadata(token, &format!("iam/security-credentials/{name}")).await?;
        let document: Value = serde_json::from_str(&document).unwrap_or_default();
        let field = |key: &str| {
            document[key]
                .as_str()
                .context("the machine's role has no credentials; let EC2 assume the role")
        };
        let session = Some(field("Token")?.to_owned());
        let credentials = Credentials::new(
            field("AccessKeyId")?,
            field("SecretAccessKey")?,
            session,
            None,
            "IMDSv2",
        );
        Ok(self.role.insert(Role { credentials, region, domain }.into()).clone())
    }

    async fn metadata(&mut self, token: &str, path: &str) -> anyhow::Result<String> {
        let request = Request::get(self.metadata_url(&format!("meta-data/{path}")))
            .header("x-aws-ec2-metadata-token", token)
            .body(String::new())?;
        let Reply { status, body } = self.client.send(request, None).await?;
        self.machine.take_if(|_| !status.is_success());
        let remedy = match status {
            StatusCode::NOT_FOUND if path.starts_with("iam/") => "give this machine an IAM role",
            StatusCode::NOT_FOUND => {
                "check that the instance's interface is a network interface of AWS"
            }
            _ => "check the machine's metadata options",
        };
        ensure!(
            status.is_success(),
            "the metadata service answers {path} with HTTP {status}; {remedy}"
        );
        Ok(body.trim().to_owned())
    }

    fn metadata_url(&self, path: &str) -> String {
        format!("{}/latest/{path}", origin(self.settings.urls.metadata_url.as_ref(), METADATA_URL))
    }
}

fn remedy(code: &str) -> &'static str {
    match code {
        "UnauthorizedOperation" => "allow that action in the policy of the machine's role",
        "AuthFailure" | "RequestExpired" | "ExpiredToken" | "SignatureDoesNotMatch" => {
            "check the machine's role and its clock"
        }
        "RequestLimitExceeded" => "find what uses up the account's requests",
        "PrivateIpAddressLimitExceeded" => "use an instance type with more addresses",
        _ if code.ends_with(".NotFound") => "correct the ID in the configuration",
        _ => "look the code up in EC2's API reference, and check the health of the region",
    }
}

/// Adds the headers of Signature Version 4.
fn sign(
    request: &mut Request<String>,
    role: &Role,
    service: &str,
    now: SystemTime,
) -> anyhow::Result<()> {
    // The library would leave a default port out, unlike the header that is sent.
    let host = request.uri().authority().context("the URL has no host")?.as_str().parse()?;
    request.headers_mut().insert(header::HOST, host);
    let identity = role.credentials.clone().into();
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(&role.region)
        .name(service)
        .time(now)
        .settings(SigningSettings::default())
        .build()?;
    let headers = request
        .headers()
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let body = SignableBody::Bytes(request.body().as_bytes());
    let signable =
        SignableRequest::new(request.method().as_str(), request.uri().to_string(), headers, body)?;
    let (instructions, _) =
        aws_sigv4::http_request::sign(signable, &parameters.into())?.into_parts();
    instructions.apply_to_request_http1x(request);
    Ok(())
}

fn mac_of(interface: &str) -> anyhow::Result<Mac> {
    let mut own = nix::ifaddrs::getifaddrs()?.filter(|entry| entry.interface_name == interface);
    let bytes = own.find_map(|entry| entry.address?.as_link_addr()?.addr());
    bytes.map(Mac).with_context(|| format!("interface {interface} is missing"))
}

fn host_route(vip: IpAddr) -> String {
    format!("{vip}/{}", if vip.is_ipv4() { 32 } else { 128 })
}

fn parse(xml: &str) -> anyhow::Result<Document<'_>> {
    Document::parse(xml.trim_start()).ok().context("the reply of AWS is not XML; check api_url")
}

/// The items of the list `name` in `parent`.
fn items<'a>(parent: Node<'a, 'a>, name: &'a str) -> impl Iterator<Item = Node<'a, 'a>> {
    let lists = parent.children().filter(move |child| child.has_tag_name(name));
    lists.flat_map(|list| list.children()).filter(Node::is_element)
}

fn text<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.children().find(|child| child.has_tag_name(name))?.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `post-vanilla` and `post-x-www-form-urlencoded` of AWS's test suite for Signature Version 4.
    #[test]
    fn signatures_match_the_published_examples() {
        let key = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
        let credentials = Credentials::new("AKIDEXAMPLE", key, None, None, "test");
        let role = Role { credentials, region: "us-east-1".to_owned(), domain: String::new() };
        let now = humantime::parse_rfc3339("2015-08-30T12:36:00Z").unwrap();
        let post = || Request::post("https://example.amazonaws.com/");
        let digest = "9095672bbd1f56dfc5b65f3e153adc8731a4a654192329106275f4c7b24d0b6e";
        let form = post()
            .header("content-type", "application/x-www-form-urlencoded")
            .header("content-length", 13)
            .header("x-amz-content-sha256", digest);
        for (head, body, signature) in [
            (post(), "", "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"),
            (
                form,
                "Param1=value1",
                "d3875051da38690788ef43de4db0d8f280229d82040bfac253562e56c3f20e0b",
            ),
        ] {
            let mut request = head.body(body.to_owned()).unwrap();
            sign(&mut request, &role, "service", now).unwrap();
            let header = request.headers()["authorization"].to_str().unwrap();
            assert!(header.ends_with(&format!("Signature={signature}")), "{header}");
        }
    }
}
