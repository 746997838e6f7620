//! Runs a service's calls on another runtime.
//!
//! With a large configuration, one `status` or `apply` keeps a thread busy for tens of
//! milliseconds. On Raft's runtime, a few hundred such calls would delay heartbeats until the
//! leases expire.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::server::NamedService;
use tower::Service;

#[derive(Clone)]
pub(super) struct OnRuntime<S> {
    pub(super) service: S,
    pub(super) runtime: Handle,
}

impl<S: NamedService> NamedService for OnRuntime<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, Request> Service<Request> for OnRuntime<S>
where
    S: Service<Request, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        // Dropping the `JoinSet` aborts the call, for example when the client disconnects.
        let mut call = JoinSet::new();
        call.spawn_on(self.service.call(request), &self.runtime);
        Box::pin(async move {
            let answer = call.join_next().await.and_then(Result::ok);
            answer.unwrap_or_else(|| {
                Ok(Status::unknown("this member stopped during the call").into_http())
            })
        })
    }
}
