//! Hetzner Cloud: the VIPs are floating IPs. See "Floating IPs", "Actions" and "Pagination" in the
//! API's reference.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use hyper::{Method, Request, header};
use leasehold_model::{Backoff, HetznerSettings, Network};
use leasehold_node_core::serving::attachment::{Location, Outcome};
use leasehold_node_core::timers::CLOUD_CONFIRMS_WITHIN;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::http::{Client, METADATA_URL, Reply, origin, printable};
use super::provider::Permit;

const API_URL: &str = "https://api.hetzner.cloud";
const TOKEN_FILE: &str = "/etc/leasehold/hetzner-token";

/// The most that the API allows.
const PAGE_SIZE: u32 = 50;
const PAGES_MAX: u32 = 100;

/// The pauses while an action runs, this director's or another's.
const ACTION_POLL: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// The errors that only say that another action is running.
const BUSY: [&str; 2] = ["locked", "conflict"];

pub(super) struct Hetzner {
    settings: HetznerSettings,
    vips: Vec<IpAddr>,
    client: Client,
    server: Option<u64>,
    /// The floating IPs of the VIPs, as last read.
    floating_ips: Vec<FloatingIp>,
    /// The token that is known to allow changes.
    tested_token: Option<String>,
}

#[derive(Clone, Deserialize)]
struct FloatingIp {
    id: u64,
    /// An IPv4 address, or an IPv6 network with its prefix length.
    ip: String,
    server: Option<u64>,
    blocked: bool,
}

impl FloatingIp {
    fn contains(&self, vip: IpAddr) -> bool {
        let (address, prefix) = self.ip.split_once('/').unwrap_or((&self.ip, "32"));
        let network = address.parse().ok().zip(prefix.parse().ok());
        network.is_some_and(|(address, prefix)| Network::of(address, prefix).contains(vip))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("Hetzner answers {code}; {}", remedy(code))]
struct Refusal {
    code: String,
}

fn remedy(code: &str) -> &'static str {
    match code {
        "unauthorized" | "forbidden" | "token_readonly" => {
            "put a token of this project with read and write permission into the token file"
        }
        "rate_limit_exceeded" => "find what uses up the project's requests",
        _ => "look the code up in Hetzner's API reference, and check its status page",
    }
}

fn has_code(error: &anyhow::Error, codes: &[&str]) -> bool {
    error.downcast_ref().is_some_and(|Refusal { code }| codes.contains(&code.as_str()))
}

impl Hetzner {
    pub(super) fn new(settings: HetznerSettings, vips: Vec<IpAddr>, client: Client) -> Self {
        Self { settings, vips, client, server: None, floating_ips: Vec::new(), tested_token: None }
    }

    /// The API can't search by address, so this lists the floating IPs until all VIPs are found.
    pub(super) async fn read(&mut self) -> anyhow::Result<Outcome> {
        let server = self.server().await?;
        let (mut found, mut pages) = (Vec::<FloatingIp>::new(), 0);
        let mut next_page = Some(1);
        while let Some(missing) =
            self.vips.iter().find(|vip| !found.iter().any(|ip| ip.contains(**vip)))
        {
            let page = next_page.filter(|_| pages < PAGES_MAX).with_context(|| {
                format!("{missing} is not a floating IP of the token's project; create it, or correct the VIP")
            })?;
            let path = format!("floating_ips?sort=id&per_page={PAGE_SIZE}&page={page}");
            let reply = self.request(Method::GET, &path, None, None).await?;
            let listed = Vec::<FloatingIp>::deserialize(&reply["floating_ips"])
                .context("reading Hetzner's floating IPs")?;
            found.extend(
                listed.into_iter().filter(|ip| self.vips.iter().any(|vip| ip.contains(*vip))),
            );
            (next_page, pages) = (reply["meta"]["pagination"]["next_page"].as_u64(), pages + 1);
        }
        self.floating_ips = found;
        let missing = self.floating_ips.iter().filter(|ip| ip.server != Some(server)).count();
        Ok(Outcome::Read { location: Location::of(missing, self.floating_ips.len()), pages })
    }

    pub(super) async fn attach(&mut self, permit: &Permit) -> anyhow::Result<()> {
        let server = self.server().await?;
        for floating_ip in self.floating_ips.clone() {
            if floating_ip.server != Some(server) {
                let assigned =
                    timeout(CLOUD_CONFIRMS_WITHIN, self.assign(floating_ip.id, server, permit))
                        .await;
                assigned.ok().context("Hetzner's action does not end; check its status page")??;
            }
        }
        Ok(())
    }

    /// An update without fields changes nothing, but a read-only token fails it.
    pub(super) async fn test(&mut self) -> anyhow::Result<()> {
        if let Some(blocked) = self.floating_ips.iter().find(|ip| ip.blocked) {
            bail!("Hetzner has blocked floating IP {}; ask its support", blocked.id);
        }
        let token = Some(self.token().await?);
        if token != self.tested_token {
            let path = format!(
                "floating_ips/{}",
                self.floating_ips.first().context("no floating IP was read")?.id
            );
            match self.request(Method::PUT, &path, Some(json!({})), None).await {
                Err(error) if !has_code(&error, &BUSY) => return Err(error),
                Ok(_) | Err(_) => self.tested_token = token,
            }
        }
        Ok(())
    }

    async fn assign(&mut self, id: u64, server: u64, permit: &Permit) -> anyhow::Result<()> {
        let path = format!("floating_ips/{id}/actions/assign");
        let mut reply = Value::Null;
        for pause in ACTION_POLL.delays() {
            match self
                .request(Method::POST, &path, Some(json!({ "server": server })), Some(permit))
                .await
            {
                Err(error) if has_code(&error, &BUSY) => sleep(pause).await,
                // A read will show to which server.
                Err(error) if has_code(&error, &["floating_ip_assigned"]) => return Ok(()),
                result => {
                    reply = result?;
                    break;
                }
            }
        }
        let action = reply["action"]["id"].as_u64().context("Hetzner's reply has no action")?;
        for pause in ACTION_POLL.delays() {
            if reply["action"]["status"] != "running" {
                break;
            }
            sleep(pause).await;
            match self.request(Method::GET, &format!("actions/{action}"), None, None).await {
                Ok(progress) => reply = progress,
                // The action goes on, and a read will show its result.
                Err(_) => return Ok(()),
            }
        }
        let code = printable(reply["action"]["error"]["code"].as_str().unwrap_or("action_failed"));
        ensure!(reply["action"]["status"] == "success", Refusal { code });
        Ok(())
    }

    async fn server(&mut self) -> anyhow::Result<u64> {
        if self.server.is_none() {
            let origin = origin(self.settings.urls.metadata_url.as_ref(), METADATA_URL);
            let request = Request::get(format!("{origin}/hetzner/v1/metadata/instance-id"));
            let Reply { status, body } =
                self.client.send(request.body(String::new())?, None).await?;
            self.server = body.trim().parse().ok().filter(|_| status.is_success());
        }
        self.server.context(
            "the metadata service gives no server ID; check that this is a server of Hetzner Cloud",
        )
    }

    /// The file is read for each request, so a new token needs no restart.
    async fn token(&self) -> anyhow::Result<String> {
        let path = self.settings.token_file.as_deref().unwrap_or(TOKEN_FILE);
        let text =
            tokio::fs::read_to_string(path).await.with_context(|| format!("reading {path}"))?;
        let token = text.trim_start_matches('\u{feff}').trim();
        let is_token = !token.is_empty() && token.chars().all(|c| c.is_ascii_graphic() && c != '=');
        ensure!(is_token, "{path} is not valid; write the API token into it, and nothing else");
        Ok(token.to_owned())
    }

    async fn request(
        &mut self,
        method: Method,
        path: &str,
        body: Option<Value>,
        permit: Option<&Permit>,
    ) -> anyhow::Result<Value> {
        let token = self.token().await?;
        let request = Request::builder()
            .method(method)
            .uri(format!("{}/v1/{path}", origin(self.settings.urls.api_url.as_ref(), API_URL)))
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.map(|body| body.to_string()).unwrap_or_default())?;
        let Reply { status, body } = self.client.send(request, permit).await?;
        let reply: Value = serde_json::from_str(&body).unwrap_or_default();
        let code =
            reply["error"]["code"].as_str().map_or_else(|| format!("HTTP {status}"), printable);
        ensure!(status.is_success(), Refusal { code });
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floating_ip_is_one_ipv4_address_or_an_ipv6_network() {
        for (ip, vip, contains) in [
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.6", false),
            ("2001:db8::/64", "2001:db8::1", true),
            ("2001:db8::/64", "2001:db8:0:1::1", false),
        ] {
            let floating_ip = FloatingIp { id: 1, ip: ip.to_owned(), server: None, blocked: false };
            assert_eq!(floating_ip.contains(vip.parse().unwrap()), contains, "{ip} {vip}");
        }
    }
}
