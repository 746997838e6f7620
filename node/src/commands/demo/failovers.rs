//! Injects each fault into the VIP's holder, and prints a table of what the client saw.

use std::time::Duration;

use anyhow::{Context, bail};
use leasehold_daemon::support::out;
use leasehold_lab::cluster::{Cluster, Fault, FaultResult, measure_fault};
use leasehold_lab::peers::download::Download;
use leasehold_lab::peers::web;

use super::cluster::{INSTANCE, VIP};

const FAULTS: [Fault; 7] = [
    Fault::KillDaemon,
    Fault::KillAll,
    Fault::Freeze(Duration::from_secs(5)),
    Fault::Partition,
    Fault::PowerLoss,
    Fault::Move,
    Fault::Terminate,
];

pub(super) fn show(cluster: &mut Cluster, has_bpf: bool) -> anyhow::Result<()> {
    let holder = cluster.wait_for_holder(INSTANCE)?;
    out::note(&format!(
        "{} holds {VIP} and balances http://{VIP}/ over rs1, rs2 and rs3: {}\n\
         the client sends an ARP request for {VIP} every 2 ms, and records who replies\n\
         it also begins one download, which must go on through all that follows\n\
         an outage includes the time in which the new holder sets up the balancing\n",
        cluster.nodes()[holder].name,
        answers(cluster, 6)
    ));
    let mut download = Download::start(&cluster.client, VIP)?;
    out::data(&row([
        "what happened to the holder",
        "from",
        "to",
        "outage",
        "duplicate replies",
        "next three requests",
        "the download",
    ]))?;
    let mut duplicates = 0;
    for fault in FAULTS.into_iter().filter(|fault| has_bpf || !matches!(fault, Fault::Freeze(_))) {
        let trial = measure_fault(cluster, fault, INSTANCE, VIP)?;
        duplicates += trial.duplicates;
        let progress = match download.read() {
            Ok(bytes) => format!("at {} kB", bytes / 1000),
            Err(error) => format!("broke: {error}"),
        };
        out::data(&result_row(&trial, &answers(cluster, 3), &progress))?;
    }
    if duplicates > 0 {
        bail!(
            "two directors replied at the same time (duplicate replies: {duplicates}); this is a \
             bug"
        );
    }
    download.read().context("the download broke; this is a bug")?;
    out::note("\ntwo directors never replied at the same time, and the download lost no byte");
    Ok(())
}

/// Sends `times` requests, and lists which real server answered each.
fn answers(cluster: &Cluster, times: usize) -> String {
    let request = |_| web::ask(&cluster.client, VIP).unwrap_or_else(|| "nobody".to_owned());
    (0..times).map(request).collect::<Vec<_>>().join(" ")
}

fn result_row(trial: &FaultResult, answers: &str, download: &str) -> String {
    row([
        &trial.fault.name(),
        &trial.before,
        &trial.after,
        &format!("{:.0} ms", trial.outage_ms()),
        &trial.duplicates.to_string(),
        answers,
        download,
    ])
}

fn row(cells: [&str; 7]) -> String {
    let [what, from, to, outage, duplicates, answers, download] = cells;
    format!("{what:<30} {from:<6} {to:<6} {outage:>8}  {duplicates:<17}  {answers:<19}  {download}")
}
