//! Validates tracked endpoints and client checks.

use leasehold_model::{CheckKind, Instance, SecretUrl, TlsCheck, TrackEndpoint, Url};

use super::Check;
use crate::document::checks::CONNECT_TIMEOUT_MS;
use crate::document::tracks::ENDPOINT_INTERVAL_MS;

impl Check {
    pub(super) fn track_endpoint(&mut self, endpoint: &TrackEndpoint) {
        self.limit("interval_ms", endpoint.interval_ms, &ENDPOINT_INTERVAL_MS);
        self.limit("timeout_ms", endpoint.timeout_ms, &CONNECT_TIMEOUT_MS);
        self.expected_response(&endpoint.page);
        self.tls(&endpoint.tls, endpoint.page.virtualhost.is_some());
        self.at("url", |check| check.endpoint_url(endpoint, &endpoint.url));
        for (director, url) in &endpoint.url_at {
            self.at_path(&["url_at", director], |check| {
                check.director_name(director);
                check.endpoint_url(endpoint, url);
            });
        }
    }

    pub(super) fn client_check(&mut self, instance: &Instance) {
        let Some(endpoint) = instance.client_endpoint() else {
            return self.error("client_check needs a VIP", "add virtual_ipaddress, or remove it");
        };
        let hint = "write a port without quotes, or a URL with one of the instance's VIPs";
        let service = match endpoint.check(&endpoint.url) {
            Ok((service, _)) => service,
            Err(why) => return self.error(why, hint),
        };
        self.endpoint_url(&endpoint, &endpoint.url);
        let address = service.ip();
        match instance.vips().find(|vip| vip.address == address) {
            None => self.error(format!("{address} is not a VIP of this instance"), hint),
            Some(vip) if instance.zoned(vip).zone != 0 => self.error(
                format!("client_check can't check the link-local address {address}"),
                "write a URL with another VIP",
            ),
            Some(_) => {}
        }
    }

    fn endpoint_url(&mut self, endpoint: &TrackEndpoint, url: &SecretUrl) {
        let kind = match endpoint.check(url) {
            Ok((_, check)) => check.kind,
            Err(why) => return self.error(why, "for example http://127.0.0.1:8404/ready"),
        };
        let mut uses_tls = false;
        if let CheckKind::Http(http) = &kind {
            http.urls.iter().for_each(|page| self.url_path(&page.path));
            uses_tls = http.tls.is_some();
        } else if endpoint.page != Url::default() {
            self.error(
                format!("{url} has no HTTP response to check"),
                "use http://, or remove the HTTP settings",
            );
        } else if let CheckKind::Dns(dns) = &kind {
            self.domain(&dns.name);
        }
        if !uses_tls && endpoint.tls != TlsCheck::default() {
            self.error(
                format!("{url} does not use TLS"),
                "use https://, or remove the TLS settings",
            );
        }
    }
}
