//! Names the cluster's region, and stops a node that is configured for a different one.
//!
//! The first control leader with a configured region sets the name.

use meridian_control::ControlChange;
use meridian_model::Region;

use super::Reconciler;

/// The node is configured for another region than its cluster's.
#[derive(Debug, thiserror::Error)]
#[error(
    "geo.region of this node is \"{configured}\", but its cluster is the region \"{cluster}\": set \
     `region = \"{cluster}\"` under `[geo]`, or check cluster.name and cluster.nodes if it belongs to another cluster"
)]
pub struct WrongRegion {
    /// The region in the node's configuration.
    pub configured: Region,
    /// The region in the control state.
    pub cluster: Region,
}

pub(super) async fn run(reconciler: Reconciler) {
    let mut seen = None;
    loop {
        seen = reconciler.control_moved(seen).await;
        match reconciler.step() {
            Step::Done => return,
            Step::Wait => {}
            Step::Name(region) => {
                if let Err(error) =
                    reconciler.control.propose_here(ControlChange::NameRegion { region }).await
                {
                    tracing::debug!(%error, "cannot set the cluster's region name yet");
                }
            }
            Step::Stop { configured, named } => {
                (reconciler.failed)(WrongRegion { configured, cluster: named });
                return;
            }
        }
    }
}

/// The reconciler's next action.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Done,
    Wait,
    Name(Region),
    Stop { configured: Region, named: Region },
}

impl Step {
    /// Decides from this node's `configured` region, the cluster's `named` region, and whether this node `leads` the
    /// control group.
    fn of(configured: Option<&Region>, named: Option<&Region>, leads: bool) -> Self {
        match (configured, named) {
            (None, Some(named)) => {
                tracing::warn!(region = %named, "this node has no `[geo]` section, so it serves no geo links");
                Step::Done
            }
            (Some(configured), Some(named)) if configured != named => {
                Step::Stop { configured: configured.clone(), named: named.clone() }
            }
            (Some(_), Some(_)) => Step::Done,
            (Some(configured), None) if leads => Step::Name(configured.clone()),
            (_, None) => Step::Wait,
        }
    }
}

impl Reconciler {
    fn step(&self) -> Step {
        let leads = self.control.is_leader();
        let look = self.control.with_state(|machine| {
            let named = machine.region();
            machine.cluster_id().map(|_| Step::of(self.region.as_ref(), named, leads))
        });
        look.flatten().unwrap_or(Step::Wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_names_the_region_and_a_misconfigured_node_stops() {
        let [eu, us] = ["eu", "us"].map(|name| Region::parse(name).expect("a region"));
        assert_eq!(Step::of(Some(&eu), None, true), Step::Name(eu.clone()));
        assert_eq!(Step::of(Some(&eu), None, false), Step::Wait);
        assert_eq!(Step::of(None, None, true), Step::Wait);
        assert_eq!(Step::of(Some(&eu), Some(&eu), false), Step::Done);
        assert_eq!(Step::of(None, Some(&eu), false), Step::Done);
        let stop = Step::Stop { configured: us.clone(), named: eu.clone() };
        assert_eq!(Step::of(Some(&us), Some(&eu), true), stop);
    }
}
