//! Fuzzes the frames and ack state that other regions send.
//!
//! A frame has one encoding, and a destination accepts all of it or none. Ack state has one encoding, and merging it
//! gives a state that includes it. Decoding uses memory proportional to the input.

use bytes::Bytes;
use meridian_geo_protocol::acks::{AckSet, AckUpdate, Joined};
use meridian_geo_protocol::coverage::Decision;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::{
    AckEpoch, AckState, Coverage, Frame, Item, RouteEpoch, Skip, SkipReason, Verified,
};
use meridian_model::{
    BatchBuilder, Codec, Head, Leaf, LogId, Message, Offset, OffsetRange, Region, RegionSet, Stamp, UnixMs,
    limits,
};

use super::{Verdict, room};
use crate::memory;

const LOG: LogId = LogId::from_u128(0xfeed);
const FRAME: u8 = 0;
const TOLD: u8 = 1;

/// The input is what it says it is, by its first byte: a frame, or acks.
pub(super) fn check(input: &[u8]) -> Verdict {
    match input.split_first() {
        Some((&FRAME, bytes)) => check_frame(&Bytes::copy_from_slice(bytes)),
        Some((&TOLD, bytes)) => check_told(bytes),
        _ => Verdict::Refused,
    }
}

fn check_frame(bytes: &Bytes) -> Verdict {
    let Ok(frame) = memory::within(room(bytes, 32), || Frame::decode(bytes)) else { return Verdict::Refused };
    assert!(frame.bytes() == bytes.len() && bytes.len() <= limits::GEO_FRAME_BYTES_MAX);
    let mut again = Vec::with_capacity(bytes.len());
    frame.encode(&mut again);
    assert_eq!(again, bytes[..], "a frame has one spelling");
    assert_account(&frame);
    // A leader that does not look, and one that does.
    let leaves = batches(&frame).map(|shipped| Leaf::of(shipped.batch.bytes())).collect();
    let trusted = Verified::trust(frame.clone(), leaves).expect("a leaf for each batch");
    let verified = frame.verify();
    if let Ok(verified) = &verified {
        assert_eq!(verified, &trusted, "what verifies can be trusted");
        assert_eq!(trusted.check_heads(), Ok(()));
    }
    assert_taken(&trusted);
    Verdict::Understood
}

fn batches(frame: &Frame) -> impl Iterator<Item = &Shipped> {
    frame.items().iter().filter_map(|item| match item {
        Item::Batch(shipped) => Some(shipped),
        Item::Skip(_) => None,
    })
}

/// Every offset is accounted for once, and the account apart from the batches is the same frame.
fn assert_account(frame: &Frame) {
    let mut at = frame.from();
    for item in frame.items() {
        assert!(item.range().from == at && !item.range().is_empty(), "no gap, and nothing for nothing");
        at = item.range().to;
    }
    assert_eq!(at, frame.to());
    let (mut account, mut bytes) = (Vec::new(), Vec::new());
    frame.encode_account(&mut account);
    batches(frame).for_each(|shipped| bytes.extend_from_slice(shipped.batch.bytes()));
    assert_eq!(Frame::decode_account(&account, Bytes::from(bytes)).as_ref(), Ok(frame));
}

/// A destination that expects this frame takes all of it, and none of it again.
fn assert_taken(verified: &Verified) {
    let (frame, upstream) = (verified.frame(), region("u"));
    let mut coverage = Coverage::new(region("h"));
    let opened = coverage.open(frame.log(), region("o"), upstream.clone(), frame.epoch());
    assert_eq!(opened, Ok(()));
    let before = coverage.clone();
    match coverage.apply(&upstream, verified) {
        Decision::Accept(accepted) => {
            assert_eq!(accepted.batches.len(), batches(frame).count());
            assert_eq!(accepted.batches.len() + accepted.skips.len(), frame.items().len());
            let again = coverage.apply(&upstream, verified);
            let watermark = frame.to();
            assert!(matches!(again, Decision::Ignore { watermark: at, .. } if at == watermark));
        }
        Decision::Ignore { .. } => panic!("nothing is here yet"),
        Decision::Refuse(_) => {
            let halted = coverage.row(frame.log()).is_some_and(|row| row.halted.is_some());
            assert!(halted || coverage == before, "a refused frame changes nothing");
        }
    }
}

fn check_told(bytes: &[u8]) -> Verdict {
    let Ok(told) = memory::within(room(bytes, 64), || AckUpdate::decode(bytes)) else {
        return Verdict::Refused;
    };
    let mut again = Vec::with_capacity(bytes.len());
    told.encode(&mut again);
    assert_eq!(again, bytes, "acks have one spelling");
    assert!(told.acked.ranges() <= limits::GEO_ACK_RANGES_MAX);
    let mut state = AckState::unknown(region("h"));
    match state.join(&told) {
        Joined::AskWhole => assert!(!told.whole, "of a part nothing is taken"),
        Joined::Adopted => {
            assert_eq!(state.acked(), &told.acked);
            assert_eq!(state.join(&told), Joined::United(0), "nothing is new the second time");
        }
        other => panic!("{other:?} by a state that knew nothing"),
    }
    Verdict::Understood
}

fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

/// A frame that stands on an empty log: batches, and skips of these reasons between them.
pub(super) fn frame(reasons: &[SkipReason]) -> Frame {
    let (mut at, mut head, mut items) = (Offset(0), Head::initial(LOG), Vec::new());
    for reason in reasons {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&Message::new("m").with_key("k"));
        let batch = builder.build().expect("a batch");
        let regions = RegionSet::only([&region("h"), &region("eu-1")]);
        let stamp = Stamp { regions, allowed: RegionSet::Everywhere };
        let after = head.after(at, &Leaf::of(batch.bytes()));
        let shipped = Item::Batch(Shipped { base: at, appended_at: UnixMs(77), stamp, batch, after });
        let range = OffsetRange::new(shipped.range().to, shipped.range().to.plus(3));
        let skip = Skip { range, reason: *reason, after: Head([9; 32]), verified: range.from.0 % 8 == 1 };
        for item in [shipped, Item::Skip(skip)] {
            (at, head) = (item.range().to, item.after());
            items.push(item);
        }
    }
    Frame::new(LOG, RouteEpoch(1), Offset(0), Some(Head::initial(LOG)), items).expect("a frame")
}

/// Frames of both versions, and acks with holes.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let headless = Skip {
        range: OffsetRange::new(Offset(0), Offset(9)),
        reason: SkipReason::Trimmed,
        after: Head([7; 32]),
        verified: false,
    };
    let headless = Frame::new(LOG, RouteEpoch(3), Offset(0), None, vec![Item::Skip(headless)]);
    let frames = [frame(&SkipReason::ALL[..3]), frame(&SkipReason::ALL), headless.expect("a frame")];
    let frames = frames.into_iter().map(|frame| {
        let mut seed = vec![FRAME];
        frame.encode(&mut seed);
        seed
    });
    let mut acked = AckSet::below([(LOG, Offset(4)), (LogId::from_u128(9), Offset(1))]);
    acked.insert(LOG, OffsetRange::new(Offset(7), Offset(9)));
    let epoch = AckEpoch { counter: 3, region: region("eu-1") };
    let told = [(true, false), (false, false), (true, true)].map(|(whole, deleted)| {
        let mut seed = vec![TOLD];
        AckUpdate { epoch: epoch.clone(), deleted, whole, acked: acked.clone() }.encode(&mut seed);
        seed
    });
    frames.chain(told).collect()
}
