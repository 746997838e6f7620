//! Checks what the caller's certificate allows, before the request is decoded.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use leasehold_raft::identity::{Caller, NodeRights, Rights};
use leasehold_raft::state::WITNESS_REFUSAL;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tower::Service;

/// Wraps the control service with the role check. An outer interceptor must set the [`Caller`].
#[derive(Clone)]
pub(super) struct RoleCheck<S> {
    pub(super) service: S,
    /// This node's rights. No caller gets more from it.
    pub(super) own: NodeRights,
}

/// The role that `call` needs. Calls that are not listed need `administer`, the safe default.
fn needed(call: &str) -> Rights {
    match call {
        "Status" | "KernelTable" | "CountConnections" | "Explain" | "Events"
        | "FailoverPreview" | "Outlook" | "History" | "Watch" => Rights::View,
        "Move"
        | "Drain"
        | "OverrideRealServer"
        | "OverrideKeepingService"
        | "Pause"
        | "Silence"
        | "MeasureTiming"
        | "Survey" => Rights::Operate,
        // `Export` is among these calls, because the configuration contains passwords and webhook
        // URLs.
        _ => Rights::Administer,
    }
}

/// A witness stores the configuration anyway. The handler of `ChangeMember` lets it change only itself.
fn is_open_to_witness(call: &str) -> bool {
    needed(call) == Rights::View
        || matches!(call, "Export" | "MeasureTiming" | "Survey" | "ChangeMember" | "HostReport")
}

fn check(own: NodeRights, caller: Option<&Caller>, path: &str) -> Result<(), Status> {
    let call = path.rsplit('/').next().unwrap_or(path);
    // On a witness, these calls apply nothing.
    let is_local =
        own == NodeRights::Witness && matches!(call, "Reload" | "CompareClusterFile" | "SendAlert");
    if (own == NodeRights::Witness || matches!(caller, Some(Caller::Witness(_))))
        && !is_open_to_witness(call)
        && !is_local
    {
        return Err(Status::permission_denied(WITNESS_REFUSAL));
    }
    // A director's log and file are more than a witness stores.
    if call == "HostReport"
        && own != NodeRights::Witness
        && matches!(caller, Some(Caller::Witness(_)))
    {
        let why = "a witness may not read a director's log; run `leasehold bundle` on a director";
        return Err(Status::permission_denied(why));
    }
    // These have a form without secrets, so their handlers check the role, with `require_role`.
    if matches!(call, "Apply" | "Export") && caller.is_some() {
        return Ok(());
    }
    check_role(caller, call)
}

/// Fails unless the caller's role allows every form of `call`.
pub(crate) fn require_role<T>(request: &tonic::Request<T>, call: &str) -> Result<(), Status> {
    check_role(request.extensions().get(), call)
}

fn check_role(caller: Option<&Caller>, call: &str) -> Result<(), Status> {
    match (caller, needed(call)) {
        (Some(Caller::Client { name, rights, .. }), needed) if *rights < needed => {
            Err(Status::permission_denied(format!(
                "the certificate of client {name} has the role {rights}, and {call} needs \
                 {needed}; issue a certificate with `leasehold certificate create NAME --role \
                 {needed}`"
            )))
        }
        // A node that forwards a call has already checked its client's rights.
        (Some(_), _) => Ok(()),
        (None, _) => Err(Status::unauthenticated("the caller is not authenticated")),
    }
}

impl<S: NamedService> NamedService for RoleCheck<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Service<Request<B>> for RoleCheck<S>
where
    S: Service<Request<B>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        match check(self.own, request.extensions().get(), request.uri().path()) {
            Ok(()) => Either::Left(self.service.call(request)),
            Err(refusal) => Either::Right(ready(Ok(refusal.into_http()))),
        }
    }
}
