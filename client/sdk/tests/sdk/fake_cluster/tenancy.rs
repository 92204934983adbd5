//! The fake cluster's authentication, permissions and quotas.

use std::time::Duration;

use meridian_proto::v1::{ErrorReason, Failure, PublishThrottled};
use tonic::{Request, Status};

use super::{FakeCluster, Node};

#[derive(Default)]
pub struct Tenancy {
    /// The only token that is accepted. `None`: authentication is off.
    pub token: Option<String>,
    /// The token has no grant.
    pub denied: bool,
    /// The calls that were refused when they began.
    pub refused_calls: u64,
    /// While this is set, streams hold their batches and report this byte rate.
    pub throttled_at: Option<u64>,
    /// The number of those reports.
    pub reports: u64,
    /// The byte rate that a producer is told when it opens.
    pub publish_bytes_limit: Option<u64>,
    /// The answer to every batch.
    pub refusal: Option<Failure>,
}

impl Tenancy {
    pub fn check(&self, authorization: &str) -> Result<(), Failure> {
        if self.token.as_ref().is_some_and(|token| authorization != format!("Bearer {token}")) {
            return Err(Failure::new(ErrorReason::Unauthenticated, "the token is unknown"));
        }
        let denial = Failure::new(ErrorReason::PermissionDenied, "no grant");
        match self.denied {
            true => Err(denial.with("action", "produce").with("resource", "default/default/t")),
            false => Ok(()),
        }
    }
}

fn authorization<T>(request: &Request<T>) -> String {
    request.metadata().get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default().into()
}

impl FakeCluster {
    /// Changes the tenancy state, and lets the open streams notice.
    pub fn tenancy<T>(&self, change: impl FnOnce(&mut Tenancy) -> T) -> T {
        let result = self.with(|state| change(&mut state.tenancy));
        self.changed();
        result
    }

    /// Checks every call before its handler.
    pub(super) fn admit(&self, request: Request<()>) -> Result<Request<()>, Status> {
        let tenancy = &mut self.state.lock().tenancy;
        let checked = tenancy.check(&authorization(&request));
        tenancy.refused_calls += u64::from(checked.is_err());
        checked.map(|()| request).map_err(Status::from)
    }
}

impl Node {
    /// This node as it serves a stream: [`Node::alive`] also checks the stream's token.
    pub(super) fn serving<T>(&self, request: &Request<T>) -> Node {
        Node { authorization: Some(authorization(request)), ..self.clone() }
    }

    /// The status with which a stream ends abruptly.
    pub(super) fn breakage(&self) -> Status {
        self.alive().err().unwrap_or_else(|| Status::unavailable("connection reset"))
    }

    /// Waits while publishing is throttled, and reports that ten times a second. A refusal waits for one report.
    pub(super) async fn throttle(&self, report: impl Fn(PublishThrottled)) {
        let mut delay_ms = 0;
        while let Some(limit) = self.cluster.with(|state| state.tenancy.throttled_at) {
            report(PublishThrottled {
                quota: "publish-bytes".into(),
                resource: "default".into(),
                limit,
                delay_ms,
            });
            self.cluster.tenancy(|tenancy| tenancy.reports += 1);
            tokio::time::sleep(Duration::from_millis(100)).await;
            delay_ms += 100;
            if self.cluster.with(|state| state.tenancy.refusal.is_some()) {
                return;
            }
        }
    }
}
