//! Validates the settings of cloud providers.

use std::collections::BTreeMap;

use leasehold_model::{AwsSettings, Cloud, CloudUrls, Config, Instance, Network, SecretUrl};

use super::Check;

impl Check {
    pub(super) fn clouds(&mut self, config: &Config) {
        let mut users = BTreeMap::new();
        for (name, instance) in &config.instances {
            let Some(cloud) = instance.cloud.as_deref() else { continue };
            self.at_path(&["instance", name, "cloud"], |check| {
                check.cloud(instance, cloud);
                for resource in exclusive_resources(instance, cloud) {
                    let other = users.insert(resource.clone(), name).filter(|other| *other != name);
                    if let Some(other) = other {
                        let message = format!("{name} and {other} would compete for {resource}");
                        return check.error(message, "use it in one instance only");
                    }
                }
            });
        }
    }

    fn cloud(&mut self, instance: &Instance, cloud: &Cloud) {
        if instance.shared {
            self.error("a provider attaches an address to one director only", "remove shared");
        }
        match cloud {
            Cloud::Aws(aws) => {
                self.aws(instance, aws);
                self.provider_api(instance, &aws.urls);
            }
            Cloud::Hetzner(hetzner) => {
                if instance.vips().next().is_none() {
                    let hint = "write the floating IP in virtual_ipaddress";
                    self.error("there is no address to attach", hint);
                }
                if let Some(path) = &hetzner.token_file
                    && !path.starts_with('/')
                {
                    // The value may be the token itself, so it is not quoted.
                    let hint = "put the token into a file on each director, and name that file";
                    self.error_at("token_file", "token_file is not an absolute path", hint);
                }
                self.provider_api(instance, &hetzner.urls);
            }
            Cloud::Command(commands) => {
                self.at("attach", |check| check.program(&commands.attach));
                self.at("check", |check| check.program(&commands.check));
            }
        }
    }

    fn aws(&mut self, instance: &Instance, aws: &AwsSettings) {
        for table in &aws.route_tables {
            self.at("route_tables", |check| check.aws_id(table, "rtb-"));
        }
        let has_vips = instance.vips().next().is_some();
        let has_routes = !aws.route_tables.is_empty();
        if let Some(allocation) = &aws.elastic_ip {
            self.at("elastic_ip", |check| {
                check.aws_id(allocation, "eipalloc-");
                if has_vips || has_routes {
                    check.error(
                        "elastic_ip can't be combined with VIPs or route_tables",
                        "write virtual_ipaddress = []; an Elastic IP of a secondary private \
                         address follows that address without this setting",
                    );
                }
            });
        } else if !has_vips {
            self.error("there is no address to attach", "add virtual_ipaddress or elastic_ip");
        } else if !has_routes && instance.vips().any(|vip| vip.address.is_ipv6()) {
            self.error("AWS can't reassign an IPv6 address", "route it with route_tables");
        }
        if instance.interface == "lo" {
            self.error("lo is not a network interface of AWS", "set interface to ens5 or the like");
        }
    }

    fn aws_id(&mut self, id: &str, prefix: &str) {
        let is_valid = id.strip_prefix(prefix).is_some_and(|digits| {
            [8, 17].contains(&digits.len()) && digits.chars().all(|c| c.is_ascii_hexdigit())
        });
        if !is_valid {
            let hint = format!("expected {prefix} and 8 or 17 hexadecimal digits");
            self.error(format!("{id:?} is not a valid ID"), &hint);
        }
    }

    fn provider_api(&mut self, instance: &Instance, urls: &CloudUrls) {
        if instance.use_vmac.is_some() {
            self.error("the provider delivers nothing to a virtual MAC address", "remove use_vmac");
        }
        for (key, url) in [("api_url", &urls.api_url), ("metadata_url", &urls.metadata_url)] {
            let Some(url) = url else { continue };
            self.at(key, |check| {
                if !is_origin(url) {
                    let hint = "write http:// or https://, a host and perhaps a port, but no path";
                    check.error(format!("{key} is not valid"), hint);
                } else if key == "api_url" && url.reveal().starts_with("http://") {
                    check.warn(format!("{url} gets the credentials unencrypted"), "use https://");
                }
            });
        }
    }
}

fn is_origin(url: &SecretUrl) -> bool {
    url.reveal().trim_end_matches('/').split_once("://").is_some_and(|(scheme, host)| {
        ["http", "https"].contains(&scheme)
            && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c))
    })
}

/// What the instance needs for itself, apart from its VIPs.
fn exclusive_resources(instance: &Instance, cloud: &Cloud) -> Vec<String> {
    match cloud {
        Cloud::Aws(AwsSettings { elastic_ip: Some(allocation), .. }) => {
            vec![allocation.clone(), format!("the public address of {}", instance.interface)]
        }
        Cloud::Hetzner(_) => {
            let vips = instance.vips().filter(|vip| vip.address.is_ipv6());
            vips.map(|vip| format!("{}/64", Network::of(vip.address, 64).address)).collect()
        }
        Cloud::Aws(_) | Cloud::Command(_) => Vec::new(),
    }
}
