//! Obtains this node's control replica: reopens a stored one, forms a new cluster, or joins an existing one.
//!
//! A replica id must never be used by two disks, because the second would not remember the votes of the first.
//!
//! A cluster is formed only when every seed node has reported that it is empty. The first seed then generates the
//! cluster id and stores a `Plan` that names each seed's incarnation. A seed opens a replica under its node id only
//! if the plan names its own incarnation, and only after storing the plan, so a formation survives restarts. Replicas
//! carry the plan's cluster id from their first message on and reject any other. In every other case a node without
//! data joins: the control group assigns a new replica id to its incarnation.

mod decision;
mod origin;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_config::Config;
use meridian_control::{ControlChange, ControlDone, ControlRefusal};
use meridian_model::feature::FeatureLevel;
use meridian_model::topology::{NodeAddresses, NodeRecord};
use meridian_model::{ClusterId, GroupId, Incarnation, LogId, NodeId, ReplicaId};
use meridian_raft::runtime::next_random;
use meridian_raft::{Group, GroupIdentity, GroupParts};
use meridian_replica::Replicas;
use meridian_storage::keys::meta;
use meridian_storage::{Durability, Family, WriteSet};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::control_plane::{ControlError, ControlPlane};
use crate::data_dir;
use crate::probe::{ProbeError, Prober};
use decision::{Answers, Decision, EmptyNode};
pub use origin::BootstrapState;
use origin::{Origin, Plan, Stage};

const RETRY_AFTER: Duration = Duration::from_millis(150);
/// Maximum backoff between probes while waiting for the other nodes to have a quorum.
const WAITING_PAUSE_MAX: Duration = Duration::from_secs(2);
const REGISTER_MAX: Duration = Duration::from_secs(10);
/// How long an empty node waits for incoming calls before it plans a cluster. Running members that are missing from
/// `cluster.nodes` call it several times in this period.
const LISTEN_BEFORE_PLANNING: Duration = Duration::from_millis(500);
/// How long the other seeds wait for the first seed to initialize the control group.
const INITIALIZE_AFTER: Duration = Duration::from_millis(1_500);

/// The persisted identity of a replica on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredReplica {
    pub(crate) history: LogId,
    pub(crate) replica: ReplicaId,
}

impl StoredReplica {
    /// Loads the record of `group`. Returns `None` if this node stores no replica of it.
    pub async fn load(parts: &GroupParts, group: GroupId) -> Result<Option<Self>, std::io::Error> {
        let key = meta::encode(group, meta::MetaKey::Replica);
        let stored = parts.disk.read(move |engine| engine.get(Family::Meta, &key)).await?;
        stored.map(|bytes| postcard::from_bytes(&bytes)).transpose().map_err(std::io::Error::other)
    }

    /// Persists the record. Must be called before the replica starts.
    pub(crate) async fn save(&self, parts: &GroupParts, group: GroupId) -> Result<(), std::io::Error> {
        self.save_with(parts, group, WriteSet::default()).await
    }

    /// Persists the record atomically with `set`.
    async fn save_with(&self, parts: &GroupParts, group: GroupId, mut set: WriteSet) -> io::Result<()> {
        let value = postcard::to_stdvec(self).map_err(std::io::Error::other)?;
        set.put(Family::Meta, meta::encode(group, meta::MetaKey::Replica), value);
        Ok(parts.writer.write(set, Durability::Synced).await?)
    }
}

/// The startup task that makes a node a member of its cluster.
pub struct Bootstrap {
    /// The node's configuration.
    pub config: Config,
    /// This node's id.
    pub own: NodeId,
    /// The incarnation of this node's data directory.
    pub incarnation: Incarnation,
    /// The addresses that this node registers.
    pub addresses: NodeAddresses,
    /// The dependencies of a Raft group.
    pub parts: GroupParts,
    /// The replicas running on this node. The control replica is added once it is open.
    pub registry: Arc<Replicas>,
    /// The control group client.
    pub control: Arc<ControlPlane>,
    /// The bootstrap progress that is reported to probing peers.
    pub state: Arc<BootstrapState>,
    /// Probes the other nodes.
    pub prober: Prober,
    /// Whether data was quarantined here, so that this node must not form a new cluster.
    pub may_only_join: bool,
    /// The data directory, which holds quarantined data. `None` for a node without one.
    pub data_dir: Option<PathBuf>,
}

/// Logs why the node is waiting, without repeating the previous reason.
#[derive(Default)]
struct WaitLog(String);

impl WaitLog {
    fn note(&mut self, why: String) {
        if why != self.0 {
            tracing::info!(why, "waiting for the cluster");
            self.0 = why;
        }
    }
}

impl Bootstrap {
    /// Runs until the control replica is open and this node is registered. Retries indefinitely and logs why it waits.
    ///
    /// Fails on a storage error, or if the cluster refuses this node or has assigned it a different replica.
    pub async fn run(self) -> io::Result<()> {
        let (replica, origin) = match StoredReplica::load(&self.parts, GroupId::CONTROL).await? {
            Some(stored) => (stored.replica, Origin::load(&self.parts).await?),
            None => {
                let (replica, origin) = self.obtain_replica().await?;
                let mut set = WriteSet::default();
                origin.store(&mut set)?;
                let stored = StoredReplica { history: LogId::default(), replica };
                stored.save_with(&self.parts, GroupId::CONTROL, set).await?;
                (replica, Some(origin))
            }
        };
        let group = self.open(replica, origin.clone()).await?;
        if self.parts.links.rollback().cleared().await.is_err() {
            // This incarnation must not register again, and the node is about to stop.
            return std::future::pending().await;
        }
        if let Some(Origin::Seed(plan)) = origin {
            self.form(&group, &plan).await?;
        }
        loop {
            match self.register().await? {
                Some(assigned) if assigned == replica => return Ok(()),
                Some(assigned) => {
                    return Err(io::Error::other(format!(
                        "the data directory holds {replica}, but the cluster knows this incarnation as {assigned}: \
                         its identity file does not match its storage engine; empty the directory to rejoin"
                    )));
                }
                None => tokio::time::sleep(RETRY_AFTER).await,
            }
        }
    }

    /// Opens the control replica. The cluster id is set first, so that no other cluster's traffic ever reaches it.
    async fn open(&self, replica: ReplicaId, origin: Option<Origin>) -> io::Result<Arc<Group>> {
        let cluster = match origin.as_ref().map(Origin::cluster).filter(|cluster| !cluster.is_nil()) {
            Some(cluster) => cluster,
            None => self.stored_cluster().await?,
        };
        self.parts.links.addresses().set_cluster(cluster);
        let identity = GroupIdentity { group: GroupId::CONTROL, history: LogId::default(), replica };
        let group = Group::open(identity, self.parts.clone()).await?;
        self.registry.insert(Arc::clone(&group));
        self.state.enter(Stage::Open(origin));
        Ok(group)
    }

    /// The id in the stored control tables, or nil. Tables that cannot be read are left to the opening of the replica,
    /// which completes an interrupted snapshot or reports the damage.
    async fn stored_cluster(&self) -> io::Result<ClusterId> {
        let state =
            self.parts.disk.read(|engine| Ok(meridian_raft::unsafe_recovery::control_state(engine))).await?;
        Ok(state.ok().flatten().and_then(|machine| machine.cluster_id()).unwrap_or_default())
    }

    /// Determines the replica id of a node that has no control replica yet.
    async fn obtain_replica(&self) -> io::Result<(ReplicaId, Origin)> {
        self.state.enter(if self.may_only_join { Stage::Quarantined } else { Stage::Empty });
        let level = self.config.cluster.initial_feature_level.unwrap_or(FeatureLevel::LATEST);
        let node = EmptyNode {
            node: self.own,
            incarnation: self.incarnation,
            seeds: self.seeds().collect(),
            new_cluster: (random_cluster_id(), level),
            may_only_join: self.may_only_join,
        };
        let book = self.parts.links.addresses();
        let (started, mut log, mut foreign) = (Instant::now(), WaitLog::default(), BTreeSet::new());
        loop {
            let has_listened = started.elapsed() >= LISTEN_BEFORE_PLANNING;
            match node.decide(&self.probe_peers(&mut foreign).await) {
                Decision::Join(cluster) => {
                    book.set_cluster(cluster);
                    if let Some(replica) = self.join().await? {
                        return Ok((replica, Origin::Joined(cluster)));
                    }
                    book.set_cluster(ClusterId::default());
                }
                Decision::Propose(_) if !has_listened => {}
                Decision::Propose(plan) | Decision::Adopt(plan) => {
                    return Ok((ReplicaId(self.own.0), Origin::Seed(plan)));
                }
                Decision::Wait(why) => log.note(why),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    fn seeds(&self) -> impl Iterator<Item = NodeId> {
        self.config.cluster.nodes.iter().map(|node| NodeId(node.id))
    }

    /// Probes the seed nodes and every node that has called this one. Callers that turn out to belong to a cluster with
    /// another name are added to `foreign`, and their failures are ignored from then on.
    async fn probe_peers(&self, foreign: &mut BTreeSet<NodeId>) -> Answers {
        let mut peers = self.parts.links.addresses().nodes();
        peers.retain(|node| *node != self.own);
        let mut answers = Answers::new();
        for (node, answer) in self.probe(peers).await {
            if matches!(answer, Err(ProbeError::OtherCluster(_))) && self.seeds().all(|seed| seed != node) {
                foreign.insert(node);
            }
            if answer.is_ok() || !foreign.contains(&node) {
                answers.insert(node, answer.map_err(|error| error.to_string()));
            }
        }
        answers
    }

    async fn probe(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Vec<(NodeId, Result<meridian_proto::internal::ProbeResponse, ProbeError>)> {
        join_all(nodes.into_iter().map(|node| async move { (node, self.prober.ask(node).await) })).await
    }

    /// Runs until the cluster is formed: initializes the control group and, if this seed leads it, proposes the
    /// cluster. Returns immediately if the cluster is already formed.
    async fn form(&self, group: &Group, plan: &Plan) -> io::Result<()> {
        let form = self.form_command(plan);
        let is_first = plan.seeds.keys().next() == Some(&self.own);
        let (started, mut log) = (Instant::now(), WaitLog::default());
        while self.control.cluster_id().is_none() {
            if group.is_leader() {
                match self.control.propose_here(form.clone()).await {
                    Ok(reply) if reply.result.is_ok() => continue,
                    outcome => tracing::debug!(?outcome, "cluster formation failed; retrying"),
                }
            } else if group.leader().is_none() {
                let its_turn = is_first || started.elapsed() >= INITIALIZE_AFTER;
                match self.has_quorum(plan).await {
                    Ok(()) if its_turn && group.is_pristine().await => {
                        tracing::info!(nodes = plan.seeds.len(), "founding the cluster");
                        let voters = plan.seeds.keys().map(|node| (ReplicaId(node.0), *node));
                        group.initialize(voters.collect()).await?;
                    }
                    Ok(()) => {}
                    Err(why) => log.note(why),
                }
            }
            tokio::time::sleep(RETRY_AFTER / 3).await;
        }
        Ok(())
    }

    /// Succeeds if a majority of the seeds holds the plan, so that an election can be won. The error lists the seeds
    /// that do not.
    async fn has_quorum(&self, plan: &Plan) -> Result<(), String> {
        let others = plan.seeds.keys().copied().filter(|node| *node != self.own).collect::<Vec<_>>();
        let mut missing = Vec::new();
        for (node, answer) in self.probe(others).await {
            let same_disk = |id: &[u8]| origin::id_of(id).map(Incarnation).as_ref() == plan.seeds.get(&node);
            match answer {
                Ok(answer) if !same_disk(&answer.incarnation) => missing.push(format!(
                    "{node} has lost its disk since cluster formation began (if a majority has, empty the data \
                     directories of all seed nodes to start over)"
                )),
                Ok(answer) if answer.founders.is_empty() && answer.cluster_id.is_empty() => {
                    missing.push(format!("{node} has not joined the cluster formation yet"));
                }
                Ok(_) => {}
                Err(error) => missing.push(format!("{node}: {error}")),
            }
        }
        if 2 * missing.len() < plan.seeds.len() { Ok(()) } else { Err(missing.join("; ")) }
    }

    fn form_command(&self, plan: &Plan) -> ControlChange {
        let record = |(node, incarnation): (&NodeId, &Incarnation)| {
            // A seed that this node's configuration lacks supplies its addresses and zone when it registers.
            let seed = self.config.cluster.nodes.iter().find(|seed| seed.id == node.0);
            let addresses =
                seed.map(|seed| NodeAddresses { client: seed.client.clone(), raft: seed.raft.clone() });
            NodeRecord {
                node: *node,
                incarnation: *incarnation,
                addresses: addresses.unwrap_or_default(),
                zone: seed.map(|seed| seed.zone.clone()).unwrap_or_default(),
                control_replica: ReplicaId(node.0),
            }
        };
        let cluster = if plan.cluster.is_nil() { random_cluster_id() } else { plan.cluster };
        let (name, nodes) = (self.config.cluster.name.clone(), plan.seeds.iter().map(record).collect());
        match plan.level {
            FeatureLevel::BASE => ControlChange::Form { cluster, name, nodes },
            level => ControlChange::FormAtLevel { cluster, name, nodes, level },
        }
    }

    /// Registers this node's incarnation and addresses, and returns its control replica id. `None` means that the
    /// caller should retry. A refusal is permanent.
    async fn register(&self) -> io::Result<Option<ReplicaId>> {
        let record = NodeRecord {
            node: self.own,
            incarnation: self.incarnation,
            addresses: self.addresses.clone(),
            zone: self.config.node.zone.clone(),
            control_replica: ReplicaId(0),
        };
        match self.control.change(ControlChange::RegisterNode { record }, REGISTER_MAX).await {
            Ok(changed) => {
                if let ControlDone::NodeRegistered { control_replica, replaced } = changed.done {
                    tracing::info!(%control_replica, replaced, index = changed.index, "registered");
                    return Ok(Some(control_replica));
                }
            }
            // The leader has not applied the formation command yet.
            Err(ControlError::Refused { refusal: ControlRefusal::NotFormed, .. }) => {}
            Err(error @ ControlError::Refused { .. }) => {
                return Err(io::Error::other(format!("the cluster refused {}: {error}", self.own)));
            }
            Err(error @ ControlError::Foreign(_)) => {
                tracing::error!(%error, "this node was not admitted by the nodes in cluster.nodes");
            }
            Err(error) => tracing::info!(%error, "cannot register with the cluster yet"),
        }
        Ok(None)
    }

    /// After a quarantine, waits until every group with a replica placed here has a quorum without this node. Until
    /// then the quarantined data may be needed for a quorum, and requesting new replicas would invalidate it.
    async fn await_quorums(&self) -> Result<(), std::io::Error> {
        let Some(directory) = self.data_dir.as_deref().filter(|path| !data_dir::is_rejoining(path)) else {
            return Ok(());
        };
        let (mut logged, mut pause) = (String::new(), RETRY_AFTER);
        loop {
            let quorums = self.prober.quorums(self.parts.links.addresses().nodes()).await;
            let lacking: Vec<String> = quorums.lacking().map(|group| group.to_string()).collect();
            if quorums.held.contains(&GroupId::CONTROL) && lacking.is_empty() {
                return data_dir::note_rejoining(directory);
            }
            let lacking = match lacking.is_empty() {
                true => "unknown".to_string(),
                false => lacking.join(", "),
            };
            if lacking != logged {
                tracing::warn!(
                    lacking,
                    "damaged data was quarantined on this node, and without it these groups have no quorum; \
                     waiting for other nodes or for `meridian recover`"
                );
                logged = lacking;
            }
            // Each probe costs the other nodes a quorum check of every group.
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(WAITING_PAUSE_MAX);
        }
    }

    /// Requests a control replica for this incarnation, which the leader then catches up. `None` means that the caller
    /// should retry.
    async fn join(&self) -> io::Result<Option<ReplicaId>> {
        if self.may_only_join {
            self.await_quorums().await?;
        }
        tracing::info!("joining the cluster with an empty disk");
        self.register().await
    }
}

fn random_cluster_id() -> ClusterId {
    ClusterId::from_u128(u128::from(next_random()) << 64 | u128::from(next_random()))
}
