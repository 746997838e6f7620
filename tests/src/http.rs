//! A client for a member's HTTP listener. It connects from the member's machine, like a local
//! scraper.

use std::ops::RangeBounds;

use leasehold_lab::cluster::{Cluster, SOON};
use leasehold_lab::peers::web;
use leasehold_lab::{Host, Result};

/// The default address of the daemon's HTTP listener.
pub const HTTP: &str = "127.0.0.1:9740";

/// Sends a raw request. Returns the status code and body, or `None` if there is no response.
pub fn exchange(host: &Host, request: &str) -> Option<(u16, String)> {
    let address = HTTP.parse().ok()?;
    host.enter(|| web::response(web::send(address, request, SOON)?)).ok()?.ok()
}

pub fn get(host: &Host, path: &str) -> Option<(u16, String)> {
    exchange(host, &format!("GET {path} HTTP/1.1\r\nHost: {HTTP}\r\n\r\n"))
}

/// The sum of the samples whose name and labels begin with `series`, or `None` if no sample
/// matches.
pub fn metric(host: &Host, series: &str) -> Option<f64> {
    let (_, text) = get(host, "/metrics")?;
    let samples = text.lines().filter(|line| line.starts_with(series));
    samples
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .reduce(|sum: f64, sample| sum + sample)
}

/// Waits until a member's [`metric`] is in `range`.
pub fn wait_for_metric(
    cluster: &Cluster,
    member: usize,
    series: &str,
    range: impl RangeBounds<f64>,
) -> Result<()> {
    let read = || metric(&cluster.nodes()[member].host, series);
    cluster.eventually(series, read, |sum| sum.is_some_and(|sum| range.contains(&sum))).map(drop)
}
