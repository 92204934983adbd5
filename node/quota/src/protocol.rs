//! The messages between nodes and the coordinator, and the timing that both sides rely on.
//!
//! They are encoded with postcard. A new format is a new variant of [`Request`] and [`Response`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_model::limits::{QUOTA_REPORT_KEYS_MAX, QUOTA_REPORT_SLOTS_MAX, QUOTA_REPORT_WANTED_MAX};
use meridian_model::quota::{QuotaKey, Share};
use meridian_model::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

/// How long a lease lasts, from the sending of the report that it answers.
pub(crate) const LEASE: Duration = Duration::from_secs(3);
/// The capacity of a token bucket, in seconds of its rate. Leases and fallback shares together reach 104 % of a limit,
/// so all buckets together hold less than one second of it.
pub(crate) const BURST_SECONDS: f64 = 0.96;
/// How long a node waits for the coordinator's response.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(1);
/// The interval between the reports of a node with traffic.
pub(crate) const REPORT_EVERY: Duration = Duration::from_millis(250);
const IDLE_REPORT_EVERY: Duration = Duration::from_secs(1);

/// A producer id, or a node id followed by a connection id.
pub(crate) type SlotId = [u8; 16];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Request {
    Report(Report),
    /// Asks for the usage of these quotas.
    Usage(Vec<QuotaKey>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Response {
    Grants(Grants),
    /// In the order of the request.
    Usage(Vec<Option<u64>>),
}

/// One run of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(crate) node: NodeId,
    pub(crate) run: u64,
}

/// What a node holds and needs. Sending a report abandons the responses to all earlier ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) holder: Holder,
    /// Increases with each report of the holder.
    pub(crate) sequence: u64,
    /// The term of the coordinator that answered last.
    pub(crate) term: Option<u64>,
    /// The active keys. The holder has given up whatever it had of any other.
    pub(crate) claims: BTreeMap<QuotaKey, Claim>,
    /// The led partitions whose size has changed.
    pub(crate) partitions: Vec<(GroupId, PartitionSize)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Claim {
    Rate(RateClaim),
    Space(SpaceClaim),
    Slots(SlotClaim),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RateClaim {
    /// Units admitted per second, averaged over a few seconds.
    pub(crate) usage: f64,
    /// The part of the whole limit that the node needs. `None` if there is no limit.
    pub(crate) demand: Option<Share>,
    /// The part of the region's rate that the node has leased.
    pub(crate) held: Share,
    /// Tokens that no longer fit since the lease was lowered, in microseconds of the region's rate.
    pub(crate) returned_us: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SpaceClaim {
    /// Bytes admitted so recently that the partitions' sizes may not include them.
    pub(crate) pending: u64,
    /// Bytes that the node may still admit.
    pub(crate) allowance: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SlotClaim {
    pub(crate) held: BTreeSet<SlotId>,
    pub(crate) wanted: Vec<SlotId>,
}

/// The size of one replica of a partition, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionSize {
    pub(crate) storage: u64,
    /// The largest backlog of a durable subscription. `None` until this leader has measured it.
    pub(crate) backlog: Option<u64>,
}

/// The response to a [`Report`]. A claim without a grant is undecided.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grants {
    /// The coordinator's term in the control group.
    pub(crate) term: u64,
    pub(crate) grants: Vec<(QuotaKey, Grant)>,
    /// When the next report is due. It is early while a share changes hands.
    pub(crate) next_report: Duration,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Grant {
    Rate(RateGrant),
    /// The region's usage in bytes, and the bytes that the node may admit after sending its report.
    Space {
        usage: u64,
        allowance: u64,
    },
    Slots {
        granted: Vec<SlotId>,
        refused: Vec<SlotId>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RateGrant {
    /// The leased part of the region's rate.
    pub(crate) share: Share,
    /// The region's part of the limit.
    pub(crate) region: Share,
    /// Tokens that come with an increase, in microseconds of the region's rate.
    pub(crate) credit_us: u32,
    /// The coordinator only repeats the claim. That is void if the claimed lease has ended in the meantime, because an
    /// earlier coordinator may have handed it on.
    pub(crate) unverified: bool,
}

impl Report {
    /// The regular interval until the next report.
    pub(crate) fn interval(&self) -> Duration {
        let is_idle = |claim: &Claim| matches!(claim, Claim::Slots(slots) if slots.wanted.is_empty());
        match self.partitions.is_empty() && self.claims.values().all(is_idle) {
            true => IDLE_REPORT_EVERY,
            false => REPORT_EVERY,
        }
    }

    /// Drops the claims that do not fit into a message. Leases always fit, since each was granted for a claim that did.
    pub(crate) fn truncate(&mut self) {
        if self.claims.len() > QUOTA_REPORT_KEYS_MAX {
            let mut claims: Vec<_> = std::mem::take(&mut self.claims).into_iter().collect();
            claims.sort_by_key(|(_, claim)| match claim {
                Claim::Rate(rate) if rate.held > Share(0) => 0,
                Claim::Space(_) | Claim::Slots(_) => 1,
                Claim::Rate(rate) if rate.demand.is_some() => 2,
                Claim::Rate(_) => 3,
            });
            self.claims = claims.into_iter().take(QUOTA_REPORT_KEYS_MAX).collect();
        }
        let (mut held_left, mut wanted_left) = (QUOTA_REPORT_SLOTS_MAX, QUOTA_REPORT_WANTED_MAX);
        for claim in self.claims.values_mut() {
            let Claim::Slots(slots) = claim else { continue };
            while slots.held.len() > held_left {
                slots.held.pop_last();
            }
            slots.wanted.truncate(wanted_left);
            held_left -= slots.held.len();
            wanted_left -= slots.wanted.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::access::Resource;
    use meridian_model::limits::{NAME_BYTES_MAX, QUOTA_REPORT_PARTITIONS_MAX, RPC_BYTES_MAX};
    use meridian_model::quota::QuotaKind;

    use super::*;

    #[test]
    fn largest_report_fits_a_message_and_keeps_its_leases() {
        let key = |number: usize| {
            let name = format!("{number:0>NAME_BYTES_MAX$}");
            let resource = Resource::new(&[name.as_str(); 3]).unwrap();
            QuotaKey { resource, kind: QuotaKind::Storage }
        };
        let space = Claim::Space(SpaceClaim { pending: u64::MAX, allowance: u64::MAX });
        let leased = QUOTA_REPORT_KEYS_MAX + 10;
        let mut claims: BTreeMap<_, _> = (1..leased).map(|number| (key(number), space.clone())).collect();
        let ids = || (0..=QUOTA_REPORT_SLOTS_MAX as u128).map(u128::to_be_bytes);
        claims.insert(key(0), Claim::Slots(SlotClaim { held: ids().collect(), wanted: ids().collect() }));
        claims.insert(key(leased), Claim::Rate(RateClaim { held: Share(1), ..RateClaim::default() }));
        let size = PartitionSize { storage: u64::MAX, backlog: Some(u64::MAX) };
        let partitions = vec![(GroupId(u64::MAX), size); QUOTA_REPORT_PARTITIONS_MAX];
        let holder = Holder { node: NodeId(1), run: 1 };
        let mut report = Report { holder, sequence: 1, term: None, claims, partitions };
        report.truncate();
        assert!(report.claims.contains_key(&key(leased)));
        assert!(postcard::to_stdvec(&Request::Report(report)).unwrap().len() < RPC_BYTES_MAX);
    }
}
