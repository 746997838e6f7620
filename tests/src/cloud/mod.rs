//! Two directors and a witness in a fake cloud, configured as the manual says. ds1 has the higher
//! priority. The provider's endpoints are servers on the test's gateway.

mod aws;
mod fake;
mod hetzner;
mod network;
mod scenarios;
mod server;

use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::find_binary;
use leasehold_lab::peers::web::{Web, ask};
use serde_json::Value;

use crate::{Folder, examples};
use server::Server;

pub use fake::{DELAY, Fake, Refusal, SECRET, State};
pub use network::{GATEWAY, Network};
pub use scenarios::{Measurement, Scenario};

pub const INSTANCE: &str = "web";

const CA_FILE: &str = "/etc/provider.pem";

/// The longest wait for something that takes two rounds of the standbys' tests.
const WAIT_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    AwsPrivate,
    AwsElastic,
    AwsRoute,
    Hetzner,
    Command,
}

impl Kind {
    pub const ALL: [Self; 5] =
        [Self::AwsPrivate, Self::AwsElastic, Self::AwsRoute, Self::Hetzner, Self::Command];

    /// The address that clients use.
    pub fn address(self) -> IpAddr {
        if self == Self::AwsPrivate { [192, 168, 1, 100] } else { [203, 0, 113, 10] }.into()
    }

    /// The manual's example, with the endpoints on the gateway. It ends in the section `cloud`.
    pub fn example(self) -> String {
        let (page, nth) = match self {
            Self::AwsPrivate => ("recipes/aws.md", 0),
            Self::AwsElastic => ("recipes/aws.md", 1),
            Self::AwsRoute => ("recipes/aws.md", 2),
            Self::Hetzner => ("recipes/hetzner.md", 0),
            Self::Command => ("reference/cloud.md", 0),
        };
        let mut text = examples(page, "toml")[nth]
            .replace("interface =", "director.ds1.priority = 200\ninterface =");
        if self != Self::Command {
            text +=
                &format!("api_url = \"https://{GATEWAY}\"\nmetadata_url = \"http://{GATEWAY}\"\n");
        }
        text
    }
}

/// The cluster of the cloud recipes, with the tests' timing.
pub fn plan() -> Result<Plan> {
    let env = &[("SSL_CERT_FILE", CA_FILE)];
    Ok(Plan { directors: 2, witness: true, cluster_file: true, env, ..Plan::new(find_binary()?) })
}

pub struct CloudCluster {
    pub cluster: Cluster,
    pub fake: Arc<Fake>,
    pub folder: Folder,
    _parts: (Network, [Server; 2], Vec<Web>),
}

impl CloudCluster {
    /// Starts the cluster without an instance.
    pub fn unconfigured(kind: Kind, plan: &Plan) -> Result<Self> {
        let cluster = Cluster::start(plan)?;
        let network = Network::new(&cluster, kind != Kind::AwsPrivate)?;
        let directors = &cluster.nodes()[..2];
        let fake = Fake::new(
            kind,
            network.gateway.clone(),
            directors.iter().map(|node| node.port.mac).collect(),
        );
        let ((tls, certificate), api, metadata) = (server::tls()?, fake.clone(), fake.clone());
        let servers = [
            Server::start(&network.gateway, Some(tls), move |request| api.api(request))?,
            Server::start(&network.gateway, None, move |request| Some(metadata.metadata(request)))?,
        ];
        let mut web_servers = Vec::new();
        for node in directors {
            fs::write(node.host.file(CA_FILE), &certificate)?;
            fs::write(node.host.file("/etc/leasehold/hetzner-token"), format!("{SECRET}\r\n"))?;
            web_servers.push(Web::start(&node.host)?);
        }
        let folder = Folder::readable();
        let script = format!(
            "#!/bin/sh\n[ $1 = check ] || set -- $1 -d $LEASEHOLD_EPOCH\n\
             exit $({}/\"$@\" || echo 1)\n",
            curl()
        );
        folder.program("cloud-vip", &script);
        Ok(Self { cluster, fake, folder, _parts: (network, servers, web_servers) })
    }

    /// Applies the example with further `settings`, and waits until the cluster says OK.
    pub fn serving(kind: Kind, plan: &Plan, settings: &str) -> Result<Self> {
        let site = Self::unconfigured(kind, plan)?;
        site.cluster.apply("toml", &(site.config() + settings))?;
        site.wait_until_served_by(0)?;
        site.wait_until_ok()?;
        Ok(site)
    }

    pub fn config(&self) -> String {
        self.fake.kind.example().replace("/usr/local/bin", &self.folder.display().to_string())
    }

    /// Runs a command on ds1.
    pub fn cli(&self, line: &str) -> Result<String> {
        Ok(self.cluster.cli(0, &line.split(' ').collect::<Vec<_>>())?)
    }

    /// The cluster's status, as the witness has it.
    pub fn status(&self) -> Value {
        self.cluster.status(2).unwrap_or_default()
    }

    /// The severity with which the director has this condition.
    pub fn severity(&self, director: usize, code: &str) -> Option<String> {
        self.severity_in(&self.status(), director, code)
    }

    fn severity_in(&self, status: &Value, director: usize, code: &str) -> Option<String> {
        let name = Value::from(self.cluster.nodes()[director].name.as_str());
        let found = status["health"]["conditions"].as_array()?.iter().find(|found| {
            found["code"] == code
                && found["members"].as_array().is_some_and(|members| members.contains(&name))
        });
        found?["severity"].as_str().map(str::to_owned)
    }

    pub fn wait_until(&self, what: &str, is_true: impl Fn() -> bool) -> Result<()> {
        let result = self.cluster.wait_longer_for(what, WAIT_MAX, || is_true().then_some(()));
        result.with_context(|| format!("{:?}\n{}", self.fake.state(), self.status()["health"]))
    }

    /// Waits until the cluster has no condition, except that it has moved often.
    pub fn wait_until_ok(&self) -> Result<()> {
        self.wait_until("no condition", || {
            self.status()["health"]["conditions"]
                .as_array()
                .is_some_and(|all| all.iter().all(|found| found["code"] == "flapping"))
        })
    }

    pub fn wait_until_reached(&self, director: usize) -> Result<()> {
        let name = &self.cluster.nodes()[director].name;
        self.wait_until(&format!("the address on {name}"), || {
            self.fake.state().owner == Some(director)
        })?;
        self.wait_until("a reply", || {
            ask(&self.cluster.client, self.fake.kind.address()).as_ref() == Some(name)
        })
    }

    /// Waits until the client reaches the director, and the cluster knows that.
    pub fn wait_until_served_by(&self, director: usize) -> Result<()> {
        self.wait_until_reached(director)?;
        self.wait_until("the confirmation", || {
            let status = self.status();
            status["instances"][0]["holder"] == self.cluster.nodes()[director].name.as_str()
                && status["health"]["verdict"] != "down"
                && status["health"]["survives"].is_number()
                // A new leader may lack the holder's report, and then knows nothing of its address.
                && self.severity_in(&status, director, "member_unreachable").is_none()
        })
    }

    /// A script that attaches the address to `director` with one request, for keepalived.
    pub fn notify_script(&self, director: usize) -> String {
        let kind = self.fake.kind;
        let request = match kind {
            Kind::AwsPrivate | Kind::AwsElastic | Kind::AwsRoute => {
                format!(
                    " -H 'x-amz-security-token: {SECRET}' -d '{}'",
                    aws::attach_form(kind, director)
                )
            }
            Kind::Hetzner => format!(
                "v1/floating_ips/2/actions/assign --oauth2-bearer {SECRET} -d '{{\"server\":{}}}'",
                hetzner::server_id(director)
            ),
            Kind::Command => "attach -d 0".to_owned(),
        };
        format!("#!/bin/sh\n{}/{request}\n", curl())
    }
}

fn curl() -> String {
    format!("curl -s --max-time 8 --noproxy '*' --cacert {CA_FILE} https://{GATEWAY}")
}
