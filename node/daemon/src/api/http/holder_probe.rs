//! `/holder/INSTANCE`: a health check for load balancers, which passes only on the holder.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;

use hyper::StatusCode;
use leasehold_model::NodeId;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::state::State;
use percent_encoding::percent_decode_str;
use tokio::sync::watch;

use super::routes::{Answer, line};
use super::{accept, bind};
use crate::director::holding::Holding;
use crate::support::priority;

pub(super) const PATH: &str = "/holder/";

#[derive(Clone)]
pub(crate) struct HolderProbe {
    pub(crate) node: NodeId,
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) holding: Holding,
}

impl HolderProbe {
    /// Serves this path alone, for any method and `Host`, because load balancers differ in both.
    pub(crate) async fn listen(self, address: SocketAddr, report: ReportSender) {
        priority::lower_thread();
        let warn = |error| {
            let why = format!("the holder probe can't listen on {address}: {error}");
            tracing::error!("{why}");
            report.send(Fact::HolderProbeDown(Some(why)));
        };
        let listener = bind(address, warn).await;
        report.send(Fact::HolderProbeDown(None));
        accept(listener, move |request| ready(self.answer(request.uri().path()))).await;
    }

    pub(super) fn answer(&self, path: &str) -> Answer {
        let name =
            percent_decode_str(path.strip_prefix(PATH).unwrap_or_default()).decode_utf8_lossy();
        let state = self.state.borrow().clone();
        let group = match state.shares.get(&*name) {
            Some(shares) => shares.get(&self.node),
            None => state.groups.get(&*name),
        };
        if group.is_some_and(|group| self.holding.epoch(*group).is_some()) {
            line(StatusCode::OK, "ok")
        } else if state.config.instances.contains_key(&*name) {
            line(StatusCode::SERVICE_UNAVAILABLE, "not the holder")
        } else {
            line(StatusCode::NOT_FOUND, "no such instance; the path is /holder/INSTANCE")
        }
    }
}
