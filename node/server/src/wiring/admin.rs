//! Builds the admin services, which are served together on the admin listener or the client listener.

use std::sync::Arc;

use meridian_cluster::routing::Routing;
use meridian_consume::cursors::PartitionCursors;
use meridian_geo_replicator::Auditor;
use meridian_model::limits::RESPONSE_BYTES_MAX;
use meridian_proto::admin::access_service_server::AccessServiceServer;
use meridian_proto::admin::admin_service_server::AdminServiceServer;
use meridian_proto::admin::geo_admin_service_server::GeoAdminServiceServer;
use meridian_proto::admin::quota_service_server::QuotaServiceServer;
use meridian_proto::admin::subscription_service_server::SubscriptionServiceServer;
use tonic::transport::server::Router;

use super::Wiring;
use crate::services::{AccessAdmin, Admin, GeoAdmin, QuotaAdmin, Subscriptions};

/// The handlers of every service in `meridian.admin.v1`.
pub(super) struct AdminServices {
    admin: Admin,
    subscriptions: Subscriptions,
    geo: GeoAdmin,
    access: AccessAdmin,
    quotas: QuotaAdmin,
}

impl AdminServices {
    /// Adds the services to a listener's router.
    pub(super) fn add_to<L>(self, router: Router<L>) -> Router<L> {
        let max = RESPONSE_BYTES_MAX;
        router
            .add_service(AdminServiceServer::new(self.admin).max_encoding_message_size(max))
            .add_service(SubscriptionServiceServer::new(self.subscriptions).max_encoding_message_size(max))
            .add_service(GeoAdminServiceServer::new(self.geo).max_encoding_message_size(max))
            .add_service(AccessServiceServer::new(self.access).max_encoding_message_size(max))
            .add_service(QuotaServiceServer::new(self.quotas).max_encoding_message_size(max))
    }
}

impl Wiring {
    pub(super) fn administration(
        &self,
        routing: &Arc<Routing>,
        cursors: &Arc<PartitionCursors>,
        auditor: Auditor,
    ) -> AdminServices {
        let admin = Admin {
            control: Arc::clone(&self.control),
            routing: Arc::clone(routing),
            cluster_name: self.config.cluster.name.clone(),
            prober: self.prober(),
            format: Arc::clone(&self.format),
        };
        AdminServices {
            subscriptions: Subscriptions { admin: admin.clone(), cursors: Arc::clone(cursors) },
            geo: GeoAdmin { admin: admin.clone(), links: self.active_links.subscribe(), auditor },
            access: AccessAdmin { admin: admin.clone() },
            quotas: QuotaAdmin { admin: admin.clone(), quotas: Arc::clone(&self.quotas) },
            admin,
        }
    }
}
