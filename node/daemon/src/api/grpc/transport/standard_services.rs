//! The standard services beside the control API: `grpc.health.v1.Health` and
//! `grpc.reflection.v1.ServerReflection`. Any caller of the control API may call them.

use std::time::Duration;

use anyhow::Context;
use futures::FutureExt;
use leasehold_proto::control::DESCRIPTORS;
use leasehold_proto::control::control_server::SERVICE_NAME;
use tonic_health::ServingStatus;
use tonic_health::pb::FILE_DESCRIPTOR_SET;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_reflection::server::Builder;
use tonic_reflection::server::v1::{ServerReflection, ServerReflectionServer};

/// How often the health status is updated. Polling is needed, because no event signals that the
/// leader is unreachable.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The health service. It reports the control API as serving while this node has a leader.
/// `pause` sleeps between two polls.
pub(crate) fn health<F: Future + Send>(
    has_leader: impl Fn() -> bool + Send + Sync + 'static,
    pause: impl Fn(Duration) -> F + Send + 'static,
) -> HealthServer<impl Health> {
    let (reporter, server) = tonic_health::server::health_reporter();
    let update = async move || {
        let serves = has_leader();
        let status = if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status(SERVICE_NAME, status).await;
    };
    // Set the status before the first request. Nothing else holds the status lock yet, so the
    // future completes at once.
    let updated = update().now_or_never();
    debug_assert!(updated.is_some(), "the first health update had to wait");
    tokio::spawn(async move {
        loop {
            pause(POLL_INTERVAL).await;
            update().await;
        }
    });
    server
}

/// Reflection for the services that clients may call; the peer protocol is left out.
pub(super) fn reflection() -> anyhow::Result<ServerReflectionServer<impl ServerReflection>> {
    Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .build_v1()
        .context("setting up gRPC reflection")
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;
    use tonic::Request;
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    use super::*;

    const IN_TIME: Duration = Duration::from_secs(10);

    #[test]
    fn the_reflection_descriptors_are_valid() {
        assert!(reflection().is_ok());
    }

    #[tokio::test]
    async fn the_status_is_serving_while_there_is_a_leader() {
        let (sender, led) = watch::channel(false);
        let mut client = HealthClient::new(health(move || *led.borrow(), tokio::time::sleep));
        let request = Request::new(HealthCheckRequest { service: SERVICE_NAME.to_owned() });
        let mut watch = client.watch(request).await.expect("a stream").into_inner();
        let mut wait_for = async |wanted: &str| {
            let found = async {
                while watch
                    .message()
                    .await
                    .expect("no error")
                    .expect("no end")
                    .status()
                    .as_str_name()
                    != wanted
                {}
            };
            tokio::time::timeout(IN_TIME, found).await.expect(wanted);
        };
        wait_for("NOT_SERVING").await;
        sender.send_replace(true);
        wait_for("SERVING").await;
        sender.send_replace(false);
        wait_for("NOT_SERVING").await;
    }
}
