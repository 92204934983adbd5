//! The trait through which operator events act on machines and networks.

use anyhow::Result;
use meridian_workload::{Chance, Region};

/// One direction of a connection between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From the node that opened the connection.
    Requests,
    /// To the node that opened the connection.
    Responses,
}

/// One direction of the peer streams that one node has opened to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delay {
    /// The node that opened them.
    pub dialer: u64,
    /// The node that accepted them.
    pub listener: u64,
    /// Which bytes are delayed.
    pub direction: Direction,
}

/// Bytes carried so far between a region and the endpoints that it was given for another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RouteBytes {
    /// Through the endpoints from the latest [`Deployment::new_endpoints`].
    pub newest: u64,
    /// Through all earlier ones.
    pub older: u64,
}

/// One region, or two linked ones that share their default namespace. Regions are indexes into
/// [`Deployment::regions`]; the first is the home. A method returns an error when its action could not be carried out.
pub trait Deployment {
    /// How clients reach a region.
    type Region: Region;

    /// All regions.
    fn regions(&self) -> &[Self::Region];

    /// Kills a running node.
    fn stop(&self, region: usize, node: u64) -> impl Future<Output = Result<()>>;

    /// Starts a stopped node, without waiting for it to serve.
    fn start(&self, region: usize, node: u64) -> impl Future<Output = Result<()>>;

    /// Gives a stopped node an empty disk.
    fn wipe(&self, region: usize, node: u64) -> Result<()>;

    /// Takes an image of a stopped node's disk, replacing its earlier image.
    fn back_up(&self, region: usize, node: u64) -> Result<()>;

    /// Replaces a stopped node's disk with its image.
    fn restore(&self, region: usize, node: u64) -> Result<()>;

    /// Runs `unsafe-recover` on a stopped node, naming all other nodes as lost.
    fn recover_alone(&self, region: usize, node: u64) -> Result<()>;

    /// Whether a node that was started from its image has discarded it for a new disk incarnation. Starts the node
    /// again if it has exited, as a service manager would.
    fn has_discarded_image(&self, region: usize, node: u64) -> Result<bool>;

    /// Gives every node of a stopped region a new peer address, in all configuration files. Returns the addresses.
    fn change_peer_addresses(&self, region: usize) -> Result<Vec<String>>;

    /// From now on exactly these directions are delayed. Their bytes arrive once a later call leaves them out.
    fn delay(&self, region: usize, delays: &[Delay]) -> Result<()>;

    /// Cuts or mends the network between the regions.
    fn cut_link(&self, cut: bool) -> impl Future<Output = ()>;

    /// Opens further endpoints at which the other region reaches this one. The earlier ones keep working.
    fn new_endpoints(&self, region: usize) -> impl Future<Output = Result<Vec<String>>>;

    /// The traffic through the endpoints at which the other region reaches this one.
    fn route_bytes(&self, region: usize) -> RouteBytes;

    /// Injects a crash or network fault chosen by `chance` into a region whose nodes all run, holds it, and heals it.
    /// It destroys no disk and leaves [`Deployment::cut_link`] as it is.
    fn inject_fault(&self, region: usize, chance: Chance) -> impl Future<Output = Result<()>>;
}
