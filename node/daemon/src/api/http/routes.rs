//! Routes HTTP requests by path.

use std::net::IpAddr;
use std::sync::Arc;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Response, StatusCode, Version};
use leasehold_model::Revision;
use leasehold_node_core::observability::events::{describe_event, known_events};
use tokio::sync::watch;

use super::cache::Cache;
use super::holder_probe::{self, HolderProbe};
use crate::api::metrics;
use crate::api::status::virtual_servers::Scope;

/// The page is served as one file.
const PAGE: &str = concat!(
    include_str!("page/body.html"),
    "<style>\n",
    include_str!("page/style.css"),
    "</style>\n<script>\n'use strict';\n",
    include_str!("page/elements.js"),
    include_str!("page/traffic.js"),
    include_str!("page/servers.js"),
    include_str!("page/instances.js"),
    include_str!("page/main.js"),
    "</script>\n</html>\n",
);

/// The content security policy: the page may fetch from this listener, and load no other resources.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                      connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'";

const TEXT: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json";

pub(super) type Answer = Response<Full<Bytes>>;

pub(crate) struct Routes {
    sources: metrics::Sources,
    holder: HolderProbe,
    stopping: watch::Receiver<bool>,
    metrics: Cache,
    status: Cache,
    events: Cache,
}

impl Routes {
    pub(crate) fn new(
        sources: metrics::Sources,
        holder: HolderProbe,
        stopping: watch::Receiver<bool>,
    ) -> Arc<Self> {
        let (metrics, status, events) = Default::default();
        Arc::new(Self { sources, holder, stopping, metrics, status, events })
    }

    pub(super) async fn answer(self: Arc<Self>, request: Request<()>, is_loopback: bool) -> Answer {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut refusal = line(StatusCode::METHOD_NOT_ALLOWED, "this listener is read-only");
            refusal.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
            return refusal;
        }
        // RFC 9112, 3.2.
        let hosts = request.headers().get_all(header::HOST).iter().count();
        if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
            return line(StatusCode::BAD_REQUEST, "send exactly one Host header");
        }
        if is_loopback && !request.headers().get(header::HOST).is_none_or(is_local) {
            return line(
                StatusCode::MISDIRECTED_REQUEST,
                "use localhost or an IP address in the URL, not a host name",
            );
        }
        let routes = self.clone();
        let (kind, built) = match request.uri().path() {
            "/" => return answer(StatusCode::OK, HTML, Bytes::from_static(PAGE.as_bytes())),
            "/healthz" => return line(StatusCode::OK, "ok"),
            "/readyz" => return self.readiness(),
            path if path.starts_with(holder_probe::PATH) => return self.holder.answer(path),
            "/metrics" => {
                let scrape = async move {
                    let preview = routes.sources.view.fetch_failover_preview().await;
                    move || Some(routes.sources.scrape(preview.as_ref()))
                };
                (metrics::CONTENT_TYPE, self.metrics.get(scrape).await)
            }
            "/status.json" => {
                let status = async move {
                    let view = routes.sources.view.clone();
                    let (outlook, holders) =
                        tokio::join!(view.fetch_failover_preview(), view.fetch_holder_views());
                    let last = view.last_results().await;
                    move || view.status(outlook.as_ref(), &last, Scope::WithHolders(&holders)).ok()
                };
                (JSON, self.status.get(status).await)
            }
            "/events.json" => (JSON, self.events.get(async { move || routes.events() }).await),
            _ => {
                return line(
                    StatusCode::NOT_FOUND,
                    "not found; the paths are /, /metrics, /healthz, /readyz, /holder/INSTANCE, \
                     /status.json and /events.json",
                );
            }
        };
        let Some(built) = built else {
            return line(StatusCode::INTERNAL_SERVER_ERROR, "cannot build the response");
        };
        let mut answer = answer(StatusCode::OK, kind, built.body);
        answer.headers_mut().insert(header::AGE, built.at.elapsed().as_secs().into());
        answer
    }

    /// Handles `/readyz`. A node stays ready during an election, but not without a quorum.
    fn readiness(&self) -> Answer {
        let view = &self.sources.view;
        let state = self.sources.view.state();
        let has_started = state
            .members
            .get(&view.node)
            .is_some_and(|member| member.incarnation >= view.incarnation);
        let why = if *view.raft.removed().borrow() {
            "removed from the cluster".to_owned()
        } else if view.has_lost_fork() {
            "lost a fork of the history".to_owned()
        } else if *self.stopping.borrow() {
            "stopping".to_owned()
        } else if let Some(lost) = view.no_quorum() {
            format!("no quorum: {}", lost.voters)
        } else if !has_started {
            "starting".to_owned()
        } else {
            return line(StatusCode::OK, "ok");
        };
        line(StatusCode::SERVICE_UNAVAILABLE, &why)
    }

    fn events(&self) -> Option<String> {
        let outbox = self.sources.view.outbox.borrow().clone();
        let events = known_events(&self.sources.view.state(), &outbox, Revision(0));
        serde_json::to_string(&events.iter().map(|event| describe_event(event)).collect::<Vec<_>>())
            .ok()
    }
}

/// Whether the `Host` header is `localhost` or an IP address. Any other name could be a DNS
/// rebinding attack, in which a web site reads this listener through a visitor's browser.
fn is_local(host: &HeaderValue) -> bool {
    Authority::try_from(host.as_bytes()).is_ok_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    })
}

pub(super) fn line(status: StatusCode, text: &str) -> Answer {
    answer(status, TEXT, format!("{text}\n").into())
}

fn answer(status: StatusCode, kind: &'static str, body: Bytes) -> Answer {
    let mut answer = Response::new(Full::new(body));
    *answer.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ] {
        answer.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    answer
}
