//! Explores every reachable state of a model, and finds the shortest counterexamples.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Instant;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// The result of an exploration.
#[derive(Debug)]
pub struct Explored {
    /// The number of distinct states.
    pub states: usize,
    /// The maximum breadth-first search depth, in steps.
    pub depth: usize,
    /// How long it took, in seconds.
    pub seconds: f64,
    /// The shortest counterexample for each violated property, one step per element.
    pub broken: BTreeMap<&'static str, Vec<String>>,
    /// The reachability properties that no state satisfies.
    pub never: Vec<&'static str>,
}

/// Explores every state, stopping early if a property is violated.
pub fn explore<M>(model: M) -> Explored
where
    M: Model + Send + Sync + 'static,
    M::State: Hash + Debug + Clone + PartialEq + Send + Sync,
    M::Action: Debug + Clone + PartialEq + Send + Sync,
{
    let started = Instant::now();
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let (mut broken, mut never) = (BTreeMap::new(), Vec::new());
    for property in checker.model().properties() {
        match (property.expectation, checker.discovery(property.name)) {
            (Expectation::Sometimes, None) => never.push(property.name),
            (Expectation::Sometimes, Some(_)) | (_, None) => {}
            (_, Some(path)) => {
                let steps = path.into_actions().iter().map(|action| format!("{action:?}")).collect();
                broken.insert(property.name, steps);
            }
        }
    }
    Explored {
        states: checker.unique_state_count(),
        depth: checker.max_depth(),
        seconds: started.elapsed().as_secs_f64(),
        broken,
        never,
    }
}
