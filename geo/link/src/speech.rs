//! What two regions say to each other on a stream, before it is bytes.

use meridian_geo_protocol::RouteEpoch;
use meridian_geo_protocol::link::Heartbeat;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    NamespaceRevision, TenantAsk, TenantDigest, TenantHistory, TenantOffer, TenantTold, TopicClaim,
};
use meridian_model::{ClusterId, Head, LogId, Offset, Region};

use crate::envelope::Envelope;
use crate::{Acks, AcksAnswer, Dismissal, Place, Refusal};

/// The version of the handshake, which every release accepts. What follows it is governed by the feature level of the
/// link: the lower of the levels in [`Hello`] and [`Welcome`].
pub const PROTOCOL_VERSION: u32 = 1;

/// Who opens a stream, and to whom.
#[derive(Clone, PartialEq, Eq)]
pub struct Hello {
    /// [`PROTOCOL_VERSION`] of the sender.
    pub version: u32,
    /// The sender's region.
    pub from: Region,
    /// The region that the sender means.
    pub to: Region,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// What the sender shows. Empty: nothing.
    pub token: String,
    /// The feature level of the sender's cluster.
    pub level: FeatureLevel,
}

impl std::fmt::Debug for Hello {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Hello({} to {}, version {})", self.from, self.to, self.version)
    }
}

/// Where to go on with a log? Lets the log in, if it may come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// What this stream calls the log.
    pub lane: u32,
    /// The shipper's session.
    pub session: u64,
    /// The partition, here and there.
    pub place: Place,
    /// Which incarnation of the topic the log belongs to. It holds for every frame of the lane.
    pub claim: Option<TopicClaim>,
    /// Whose offsets.
    pub log: LogId,
    /// The region whose log it is.
    pub origin: Region,
    /// The route that the sender knows.
    pub epoch: RouteEpoch,
    /// Present where an origin goes on by an earlier route, although another region ships its messages now: that one
    /// may lack what was published below this offset. [`NOT_YET`]: the origin does not know where that ends.
    pub leaving: Option<Offset>,
}

/// No offset is known yet below which the next region may lack something.
pub const NOT_YET: Offset = Offset(u64::MAX);

/// Where a log was at a time, by the sender's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The log.
    pub lane: u32,
    /// Where.
    pub heartbeat: Heartbeat,
}

/// What control groups tell each other of tenants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tidings {
    /// How much is known of each.
    Digests(Vec<TenantDigest>),
    /// Everything of one, for whoever asked. The history is absent on a link at feature level 1.
    Told(Box<TenantTold>, Option<Box<TenantHistory>>),
    /// What the home of one does not know. There are no revisions on a link at feature level 1.
    Offer(Box<TenantOffer>, Vec<NamespaceRevision>),
}

/// From the region that ships.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    /// The first message, and no other.
    Hello(Hello),
    /// See there.
    Ask(Ask),
    /// A frame of a log that was asked for.
    Frame {
        /// The log.
        lane: u32,
        /// The shipper's session.
        session: u64,
        /// The frame.
        frame: Envelope,
    },
    /// No more of a log on this stream.
    Leave {
        /// The log.
        lane: u32,
    },
    /// Heartbeats of logs.
    Beats(Vec<Beat>),
    /// To be answered from applied state.
    Probe {
        /// To be given back.
        probe: u64,
    },
    /// From its control group to the other one.
    Tidings(Tidings),
    /// What is known of a subscription that regions share.
    Acks(Box<Acks>),
}

/// Who answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The region that answers.
    pub region: Region,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The feature level of that cluster.
    pub level: FeatureLevel,
}

/// From the region that takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// The hello is believed.
    Welcome(Welcome),
    /// Everything below is stored or skipped here: the answer to an ask, or to a frame.
    Watermark {
        /// The log.
        lane: u32,
        /// As asked.
        session: u64,
        /// Up to where.
        watermark: Offset,
        /// The origin's head there.
        head: Head,
    },
    /// An ask or a frame was refused.
    Refused {
        /// The log.
        lane: u32,
        /// As asked.
        session: u64,
        /// Why.
        why: Refusal,
    },
    /// A probe came back.
    Probed {
        /// Which.
        probe: u64,
    },
    /// Of these tenants the sender knows more.
    Asks(Vec<TenantAsk>),
    /// What is wanted of a subscription that regions share.
    Acks(Box<AcksAnswer>),
    /// The last message: the stream ends.
    Dismissed(Dismissal),
}
