//! The standard gRPC reflection and health services.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_model::limits::RESPONSE_BYTES_MAX;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tonic_reflection::server::v1::{ServerReflection, ServerReflectionServer};

/// The gRPC reflection service, or `None` if it cannot be built.
pub(crate) fn reflection() -> Option<ServerReflectionServer<impl ServerReflection>> {
    let builder = tonic_reflection::server::Builder::configure();
    let built = builder
        .register_encoded_file_descriptor_set(meridian_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1();
    // A response includes its request, so its size needs a limit.
    let built = built.map(|server| server.max_encoding_message_size(RESPONSE_BYTES_MAX));
    built.inspect_err(|error| tracing::warn!(%error, "server reflection is not available")).ok()
}

/// Keeps the gRPC health status up to date. A node is serving once it knows its cluster id. Quorum is not checked,
/// because restarting nodes would then wait for each other.
pub(crate) async fn report_health(reporter: HealthReporter, control: Arc<ControlPlane>) {
    let mut reported = None;
    loop {
        let ready = control.with_state(|machine| machine.cluster_id().is_some()) == Some(true);
        if reported != Some(ready) {
            let status = if ready { ServingStatus::Serving } else { ServingStatus::NotServing };
            for service in [
                "",
                "meridian.v1.PublishService",
                "meridian.v1.ReadService",
                "meridian.v1.SubscribeService",
                "meridian.admin.v1.AdminService",
                "meridian.admin.v1.SubscriptionService",
                "meridian.admin.v1.GeoAdminService",
                "meridian.admin.v1.AccessService",
                "meridian.admin.v1.QuotaService",
            ] {
                reporter.set_service_status(service, status).await;
            }
            reported = Some(ready);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
