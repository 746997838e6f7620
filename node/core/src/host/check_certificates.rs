//! The client certificates that checks present. They usually expire on all directors at once, and
//! then take the VIP of a healthy service down.

use std::collections::BTreeSet;
use std::ops::Range;

use leasehold_model::{CheckKind, Code, Condition, Config, Severity, TlsCheck};

use super::tracking::tracked_items;

/// How long before its end a certificate is named.
const NAMED_WITHIN_MS: u64 = 30 * 86_400_000;

/// The files with the certificates that `director` presents.
#[must_use]
pub fn paths(config: &Config, director: &str) -> BTreeSet<String> {
    let tracked = tracked_items(config, director).endpoints;
    let of_endpoints = tracked.keys().map(|name| &config.endpoints[name].tls);
    let never_served = config.never_served_by(director);
    let servers = config.virtual_servers.iter().filter(|own| !never_served.contains(&own.key()));
    let kinds = servers.flat_map(|server| {
        let of_reals = server.real_servers.iter().flat_map(|real| &real.checks);
        of_reals.map(|check| &check.kind).chain(server.check.iter().map(|check| &check.kind))
    });
    let all = of_endpoints.chain(kinds.filter_map(tls_of));
    all.filter_map(|tls| tls.client_certificate.clone()).collect()
}

fn tls_of(kind: &CheckKind) -> Option<&TlsCheck> {
    if let CheckKind::Http(http) = kind { http.tls.as_ref() } else { None }
}

/// A certificate with a short life is renewed by a program, so it is a fault only in its last quarter.
#[must_use]
pub fn condition(
    path: &str,
    valid_unix_ms: &Range<u64>,
    unix_ms: u64,
    utc: fn(u64) -> String,
) -> Option<Condition> {
    let Range { start, end } = *valid_unix_ms;
    let left = Some(end.saturating_sub(unix_ms)).filter(|left| *left < NAMED_WITHIN_MS)?;
    let is_overdue = left <= end.saturating_sub(start) / 4;
    let verb = if left == 0 { "expired" } else { "expires" };
    let why = format!("a check's client certificate {path} {verb} at {}", utc(end));
    let severity = if is_overdue { Severity::Warning } else { Severity::Notice };
    Some(Condition::new(Code::CheckCertificateExpiring, why).about(path).with_severity(severity))
}

#[cfg(test)]
mod tests {
    use leasehold_node_config::document::parse_toml;

    use super::*;

    #[test]
    fn a_certificate_is_named_for_a_month_and_a_fault_in_its_last_quarter() {
        const HOUR: u64 = 3_600_000;
        for (lasts, left, expected) in [
            (365 * 24, 31 * 24, None),
            (365 * 24, 29 * 24, Some(Severity::Warning)),
            (24, 7, Some(Severity::Notice)),
            (24, 5, Some(Severity::Warning)),
            (24, 0, Some(Severity::Warning)),
        ] {
            let found =
                condition("/c.pem", &(0..lasts * HOUR), (lasts - left) * HOUR, |ms| ms.to_string());
            assert_eq!(found.map(|found| found.severity), expected, "{left} of {lasts} hours");
        }
    }

    #[test]
    fn only_the_certificates_of_checks_that_run_count() {
        let text = "[instance.web]\nvirtual_router_id = 1\ninterface = 'eth0'\n\
            virtual_ipaddress = ['192.0.2.1/24']\ndirector.ds1.track_endpoint = { api = {} }\n\
            [endpoint.api]\nurl = 'https://127.0.0.1/'\nclient_certificate = '/api.pem'\n\
            [[virtual_server]]\naddress = '192.0.2.1:443'\nreal_server = ['10.0.0.1:443']\n\
            check = { type = 'https', client_certificate = '/pool.pem' }";
        let (config, diagnostics) = parse_toml("", text);
        let config = config.unwrap_or_else(|| panic!("{diagnostics:?}"));
        assert_eq!(Vec::from_iter(paths(&config, "ds1")), ["/api.pem", "/pool.pem"]);
        assert_eq!(Vec::from_iter(paths(&config, "ds2")), ["/pool.pem"]);
    }
}
