//! Sizes and prices deliveries for the quotas on delivery rates.

use meridian_consume_core::Page;
use meridian_model::batch::BatchHeader;
use meridian_proto::v1::{ReadResponse, StoredMessage};
use meridian_quota::{Cost, Direction, Meter};
use tonic::Status;

use super::Answers;

/// A rate is spent in this many steps per second, so that little waits in the node and no client sees long pauses.
const STEPS_PER_SECOND: u64 = 5;

/// How much to deliver at a time, or `None` if the meter has no delivery rate.
pub(crate) fn step(meter: &Meter) -> Option<Cost> {
    let (bytes, messages) = meter.rate(Direction::Deliver);
    let part = |limit: Option<u64>| limit.map_or(u64::MAX, |limit| (limit / STEPS_PER_SECOND).max(1));
    (bytes.is_some() || messages.is_some()).then(|| Cost { bytes: part(bytes), messages: part(messages) })
}

/// Like [`Answers::answer`], but stops after about `step`, and not before one message or one stored batch.
pub(super) fn answer_within(answers: &mut Answers, page: Page, step: Cost) -> Result<ReadResponse, Status> {
    let first = page.batches.first().and_then(|first| BatchHeader::decode(&first.bytes).ok());
    let Some(first) = first else { return answers.answer(page) };
    // The page is limited in stored bytes. Decoded messages are larger, by the estimate of the first batch.
    let message_bytes = if answers.decode { (first.raw_bytes / first.count).max(1) } else { 1 };
    let messages = step.messages.min(step.bytes / u64::from(message_bytes)).max(1);
    // Offsets that retention removed do not count towards the call's limit.
    let (from, left) = (page.skipped.map_or(answers.from, |(_, to)| to.max(answers.from)), answers.left);
    answers.left = Some(left.map_or(messages, |left| left.min(messages)));
    let answer = answers.answer(page);
    answers.left = left.map(|left| left.saturating_sub(answers.from.0.saturating_sub(from.0)));
    answer
}

/// What a response costs: its stored batches, or the keys, properties and bodies of its messages.
pub(super) fn cost_of(page: &ReadResponse) -> Cost {
    let size = |message: &StoredMessage| {
        let properties: usize = message.properties.iter().map(|(name, value)| name.len() + value.len()).sum();
        message.key.as_ref().map_or(0, |key| key.len()) + properties + message.body.len()
    };
    let batches = page.batches.iter().map(|stored| (stored.batch.len(), stored.count));
    let all = batches.chain(page.messages.iter().map(|message| (size(message), 1)));
    all.fold(Cost::default(), |sum, (bytes, messages)| Cost {
        bytes: sum.bytes + bytes as u64,
        messages: sum.messages + u64::from(messages),
    })
}
