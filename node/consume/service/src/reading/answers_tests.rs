//! Tests read responses over logs whose batches are much larger decoded than stored.

use std::sync::Arc;

use futures::{FutureExt, StreamExt};
use meridian_api::memory::MemoryLog;
use meridian_api::{Append, ReadCommitted};
use meridian_consume_core::ReadSession;
use meridian_model::limits::{BATCH_BYTES_MAX, RPC_BYTES_MAX};
use meridian_model::{BatchBuilder, Codec, GroupId, Message, Start, TopicName, UnixMs};
use meridian_quota::{Cost, Quotas};

use super::*;
use crate::reading::{ReadBudget, Reading};

const GROUP: GroupId = GroupId(7);
const BATCHES: u64 = 60;
const BODY_BYTES: usize = 900_000;
const IN_BATCH: u64 = 8;

/// A body that is unique to `offset` and highly compressible.
fn body(offset: u64) -> Vec<u8> {
    let mut body = vec![offset as u8; BODY_BYTES];
    body[..8].copy_from_slice(&offset.to_be_bytes());
    body
}

async fn filled() -> Arc<MemoryLog> {
    let log = Arc::new(MemoryLog::new(UnixMs(1)));
    log.create(GROUP);
    for number in 0..BATCHES {
        let mut builder = BatchBuilder::new(Codec::Zstd);
        for offset in number * IN_BATCH..(number + 1) * IN_BATCH {
            builder.push(&Message::new(body(offset)));
        }
        let batch = builder.build().expect("a batch");
        assert!(batch.header().raw_bytes as usize > 7_000_000 && batch.bytes().len() < 8_000);
        let ticket = log.append(GROUP, batch, UnixMs(1), Box::new(())).await.expect("taken");
        ticket.await.expect("stored");
    }
    log
}

async fn reading(log: &Arc<MemoryLog>, start: u64, decode: bool, left: Option<u64>) -> Reading {
    let log: Arc<dyn ReadCommitted> = Arc::clone(log) as _;
    let session = ReadSession::open(log, GROUP, Start::Offset(Offset(start)), false).await.expect("opens");
    let answers = Answers { from: session.position(), decode, left };
    let meter = Quotas::unlimited().meter(&TopicName::parse("topic").expect("a name"));
    Reading { session, answers, follow: false, meter }
}

async fn all(reading: Reading) -> Vec<ReadResponse> {
    reading.stream(ReadBudget::new(RPC_BYTES_MAX)).map(|answer| answer.expect("reads")).collect().await
}

#[tokio::test]
async fn decoded_read_returns_each_message_of_large_batches_once() {
    let log = filled().await;
    let (start, mut next, mut most) = (3, 3_u64, 0);
    let mut answers = Box::pin(reading(&log, start, true, None).await.stream(ReadBudget::new(RPC_BYTES_MAX)));
    while let Some(answer) = answers.next().await {
        let answer = answer.expect("reads");
        for message in &answer.messages {
            assert_eq!((message.offset, &message.body[..8]), (next, &next.to_be_bytes()[..]));
            assert_eq!((message.body.len(), message.sequence), (BODY_BYTES, next % IN_BATCH));
            next += 1;
        }
        assert_eq!(answer.next_offset, next, "a reader that goes on there misses nothing");
        most = most.max(answer.messages.iter().map(|message| message.body.len()).sum::<usize>());
    }
    assert_eq!(next, BATCHES * IN_BATCH);
    assert!(most > ANSWER_BYTES / 2 && most <= ANSWER_BYTES, "{most} bytes in one answer");
    println!("{} messages of {BODY_BYTES} bytes, at most {most} bytes in an answer", next - start);
}

#[tokio::test]
async fn message_limit_ends_read_after_last_message() {
    let log = filled().await;
    let answers = all(reading(&log, 5, true, Some(6)).await).await;
    let offsets: Vec<u64> = answers.iter().flat_map(|a| &a.messages).map(|message| message.offset).collect();
    assert_eq!(offsets, [5, 6, 7, 8, 9, 10]);
    assert_eq!(answers.last().map(|answer| answer.next_offset), Some(11));
    let answers = all(reading(&log, 5, false, Some(6)).await).await;
    let bases: Vec<u64> = answers.iter().flat_map(|a| &a.batches).map(|batch| batch.base_offset).collect();
    assert_eq!((bases, answers[0].next_offset), (vec![0, 8], 16), "batches come whole");
}

#[tokio::test]
async fn response_limit_counts_overhead_of_small_messages() {
    let log = Arc::new(MemoryLog::new(UnixMs(1)));
    log.create(GROUP);
    let count = 60_000;
    let mut builder = BatchBuilder::new(Codec::Zstd);
    (0..count).for_each(|_| builder.push(&Message::new("")));
    let batch = builder.build().expect("a batch");
    log.append(GROUP, batch, UnixMs(1), Box::new(())).await.expect("taken").await.expect("stored");
    let answers = all(reading(&log, 0, true, None).await).await;
    let offsets = answers.iter().flat_map(|answer| &answer.messages).map(|message| message.offset);
    assert!(offsets.eq(0..count));
    let most = answers.iter().map(|answer| answer.messages.len()).max().unwrap_or(0);
    assert!(most * MESSAGE_OVERHEAD <= ANSWER_BYTES, "{most} messages in one answer");
}

#[tokio::test]
async fn oversized_message_fails_with_offset_and_hint() {
    let mut answer = Answer::default();
    let message = StoredMessage { offset: 9, body: vec![0; RESPONSE_BYTES_MAX].into(), ..Default::default() };
    let refused = answer.take(message).expect_err("too large");
    assert!(refused.message().contains("offset 9") && refused.message().contains("batches"), "{refused:?}");
}

#[tokio::test]
async fn pages_are_cut_to_a_step_of_the_rate_and_skip_nothing() {
    let log = filled().await;
    let by_bytes = Cost { bytes: 2_000_000, messages: u64::MAX };
    for (step, sizes) in [(by_bytes, [2, 2, 1]), (Cost { bytes: u64::MAX, messages: 1 }, [1, 1, 1])] {
        let (mut reading, mut next) = (reading(&log, 2, true, Some(5)).await, 2_u64);
        for size in sizes {
            let page = reading.page(Some(step)).await.expect("reads");
            let offsets: Vec<u64> = page.messages.iter().map(|message| message.offset).collect();
            assert_eq!(offsets, (next..next + size).collect::<Vec<_>>());
            next += size;
        }
        assert_eq!(reading.answers.left, Some(7 - next));
    }
}

#[tokio::test]
async fn skipped_offsets_do_not_count_towards_the_limit_under_a_rate() {
    let log = filled().await;
    let mut reading = reading(&log, 2 * IN_BATCH, true, Some(5)).await;
    let page = reading.session.page_within(1).await.expect("reads");
    let page = Page { skipped: Some((Offset(0), Offset(2 * IN_BATCH))), ..page };
    reading.answers.from = Offset(0);
    let step = Cost { bytes: u64::MAX, messages: 2 };
    let answer = crate::reading::rate::answer_within(&mut reading.answers, page, step).expect("decodes");
    assert_eq!((answer.messages.len(), reading.answers.left), (2, Some(3)));
}

#[tokio::test(start_paused = true)]
async fn reader_that_stops_in_the_middle_of_a_page_holds_up_no_other() {
    let log = filled().await;
    let budget = ReadBudget::new(3 * BATCH_BYTES_MAX);
    let taken = budget.reserve(BATCH_BYTES_MAX).await.expect("there is room");
    let mut stopped = Box::pin(reading(&log, 0, false, None).await.stream(budget.clone()));
    assert!(stopped.next().now_or_never().is_none(), "it waits for the budget");
    drop(taken);
    let mut other = Box::pin(reading(&log, 0, false, None).await.stream(budget));
    assert!(!other.next().await.expect("a page").expect("there is room").batches.is_empty());
}
