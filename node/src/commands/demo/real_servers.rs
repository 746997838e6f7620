//! Makes real servers fail under a stream of requests, and prints a table of what the client saw.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use leasehold_daemon::support::out;
use leasehold_lab::cluster::Cluster;
use leasehold_lab::peers::web::{self, Web};
use leasehold_lab::{End, Host, Lan};

use super::cluster::{DemoCluster, INSTANCE, RealServer, VIP};

const REQUESTS_A_SECOND: u32 = 20;

/// The default check takes a silent server out in about half of this time.
const SECONDS: u32 = 4;

/// A request fails if it has no answer after this time.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum Fault {
    /// The web server ends, so its host refuses connections.
    Stop,
    /// The cable is pulled, so the host answers nothing at all.
    PowerLoss,
}

/// What the client saw of one request.
struct Outcome {
    /// The real server that answered in time.
    server: Option<String>,
    wait: Duration,
}

pub(super) fn show(demo: &mut DemoCluster) -> anyhow::Result<()> {
    let DemoCluster { cluster, back, real_servers } = demo;
    out::note(&format!(
        "\nnow the real servers fail; the directors check them with `check = \"tcp\"`\n\
         from each fault on, the client begins {REQUESTS_A_SECOND} requests a second, and waits up \
         to {} s for each\n",
        PATIENCE.as_secs()
    ));
    out::data(&row([
        "what happened to a real server",
        "server",
        "requests",
        "failed",
        "longest wait",
        "answered by",
    ]))?;
    for (fault, server) in [Fault::Stop, Fault::PowerLoss].into_iter().zip(real_servers) {
        let outcomes = measure(cluster, back, server, fault)?;
        out::data(&result_row(fault, server.host.label(), &outcomes))?;
    }
    out::note("\nthe holder took each failed server out, and put it back when it had recovered");
    Ok(())
}

/// Injects the fault and repairs it. Fails unless the server serves before and after, but not between.
fn measure(
    cluster: &Cluster,
    back: &Lan,
    server: &mut RealServer,
    fault: Fault,
) -> anyhow::Result<Vec<Outcome>> {
    let holder = cluster.wait_for_holder(INSTANCE)?;
    wait_until_serving(cluster, holder, server)?;
    fault.inject(back, server)?;
    let outcomes = send_requests(&cluster.client)?;
    let name = server.host.label();
    ensure!(
        outcomes.iter().all(|outcome| outcome.server.as_deref() != Some(name)),
        "{name} still answered after its fault; this is a bug of the demo"
    );
    wait_for_health(cluster, holder, server, "down")?;
    fault.repair(back, server)?;
    wait_until_serving(cluster, holder, server)?;
    Ok(outcomes)
}

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Self::Stop => "web server stopped",
            Self::PowerLoss => "host powered off",
        }
    }

    fn inject(self, back: &Lan, server: &mut RealServer) -> anyhow::Result<()> {
        match self {
            Self::Stop => server.web = None,
            Self::PowerLoss => back.link_down(&server.host, End::Bridge)?,
        }
        Ok(())
    }

    fn repair(self, back: &Lan, server: &mut RealServer) -> anyhow::Result<()> {
        match self {
            Self::Stop => server.web = Some(Web::start(&server.host)?),
            Self::PowerLoss => back.link_up(&server.host, End::Bridge)?,
        }
        Ok(())
    }
}

fn wait_until_serving(cluster: &Cluster, holder: usize, server: &RealServer) -> anyhow::Result<()> {
    wait_for_health(cluster, holder, server, "up")?;
    let name = server.host.label();
    let answer = |cluster: &Cluster| web::ask(&cluster.client, VIP).filter(|body| body == name);
    Ok(cluster.wait_for(&format!("an answer from {name}"), answer).map(drop)?)
}

/// Waits until the holder's status gives `server` the state `wanted`.
fn wait_for_health(
    cluster: &Cluster,
    holder: usize,
    server: &RealServer,
    wanted: &str,
) -> anyhow::Result<()> {
    let what = format!("the holder to find {} {wanted}", server.host.label());
    Ok(cluster.wait_for(&what, |cluster| {
        let status = cluster.status(holder)?;
        let all = status["virtual_servers"][0]["real_servers"].as_array()?;
        let own = all.iter().find(|real| real["address"] == *server.address)?;
        (own["state"] == wanted).then_some(())
    })?)
}

/// Each request has its own connection and thread, so one that waits does not delay the next.
fn send_requests(client: &Host) -> anyhow::Result<Vec<Outcome>> {
    let begun = Instant::now();
    thread::scope(|scope| {
        let requests = Vec::from_iter((0..REQUESTS_A_SECOND * SECONDS).map(|nth| {
            let due = begun + Duration::from_secs(nth.into()) / REQUESTS_A_SECOND;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            scope.spawn(|| client.enter(request))
        }));
        let ended = requests.into_iter().map(|own| own.join().expect("a panic ends the process"));
        ended.collect::<Result<_, _>>().context("sending the client's requests")
    })
}

fn request() -> Outcome {
    let begun = Instant::now();
    let response = web::get(VIP, PATIENCE).ok();
    let wait = begun.elapsed();
    let answer = response.filter(|(code, _)| *code == 200 && wait <= PATIENCE);
    Outcome { server: answer.map(|(_, body)| body), wait }
}

fn result_row(fault: Fault, server: &str, outcomes: &[Outcome]) -> String {
    let mut servers = Vec::from_iter(outcomes.iter().filter_map(|own| own.server.as_deref()));
    let failed = outcomes.len() - servers.len();
    servers.sort_unstable();
    servers.dedup();
    let longest = outcomes.iter().map(|outcome| outcome.wait).max().unwrap_or_default();
    row([
        fault.name(),
        server,
        &outcomes.len().to_string(),
        &failed.to_string(),
        &format!("{:.1} s", longest.as_secs_f64()),
        &servers.join(" "),
    ])
}

fn row(cells: [&str; 6]) -> String {
    let [what, server, requests, failed, wait, servers] = cells;
    format!("{what:<30}  {server:<6}  {requests:>8}  {failed:>6}  {wait:>12}  {servers}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_without_an_answer_counts_as_failed() {
        let seen = [(Some("rs3"), 2), (None, 10_000), (Some("rs2"), 1_000), (Some("rs3"), 1)];
        let outcomes = seen.map(|(server, ms)| Outcome {
            server: server.map(str::to_owned),
            wait: Duration::from_millis(ms),
        });
        let row = result_row(Fault::Stop, "rs1", &outcomes);
        let words = Vec::from_iter(row.split_whitespace()).join(" ");
        assert_eq!(words, "web server stopped rs1 4 1 10.0 s rs2 rs3");
    }
}
