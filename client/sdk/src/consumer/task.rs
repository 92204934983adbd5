//! The consumer's background task, which keeps a stream open and reconnects when it breaks.

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::v1::ErrorReason;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Consumer;
use super::settings::{Settings, TakeOver};
use super::state::{ConsumerState, SharedState};
use super::stream::{End, SubscribeStream};
use crate::Error;
use crate::admin::Admin;
use crate::backoff::Backoff;
use crate::channels::Channels;
use crate::client::Shared;

/// State shared by all streams of a consumer.
pub(super) struct ConsumerContext {
    pub(super) shared: Arc<Shared>,
    /// The consumer's own connections, so that it delays nothing else when it falls behind.
    pub(super) channels: Channels,
    pub(super) settings: Settings,
    pub(super) consumer_id: [u8; 16],
    /// The timeout for opening a stream, and for outstanding responses when closing.
    pub(super) opening_max: Duration,
}

/// Opens a consumer on any node and starts its task.
pub(super) async fn open(shared: Arc<Shared>, settings: Settings) -> Result<Consumer, Error> {
    let (ready, waiting) = mpsc::unbounded_channel();
    let state =
        ConsumerState::new(ready, settings.queue, settings.held_max, settings.extends, Instant::now());
    let shared_state = SharedState::new(state);
    let consumer_id = settings.consumer_id.unwrap_or_else(|| shared.random.bytes());
    let config = &shared.config;
    let opening_max = config.attempt_timeout.max(config.operation_timeout / 2);
    let channels = shared.channels.separate();
    // Spread the consumers of one application over the nodes.
    (0..shared.random.below(channels.all().len() as u64)).for_each(|_| channels.rotate());
    let deadline = Instant::now() + config.operation_timeout;
    let context = ConsumerContext { channels, settings, consumer_id, opening_max, shared };
    let mut backoff = Backoff::default();
    let stream = loop {
        let address = context.channels.any_node();
        let error = match SubscribeStream::open(&context, &shared_state, &address).await {
            Ok(stream) => break stream,
            Err(error) => error,
        };
        if error.refusal() == Some(ErrorReason::ActiveElsewhere)
            && context.settings.take_over == TakeOver::WhenOpened
            && Instant::now() < deadline
        {
            take_over(&context).await?;
            continue;
        }
        context.channels.rotate();
        let present = error.refusal() == Some(ErrorReason::ConsumerPresent);
        let pause = backoff.next(retry_after(&error), &context.shared.random);
        if present || !is_transient(&error, 0) {
            return Err(error);
        }
        if Instant::now() + pause >= deadline {
            return Err(timed_out(&context.settings, context.shared.config.operation_timeout, error));
        }
        tokio::time::sleep(pause).await;
    };
    let task = tokio::spawn(run(context, shared_state.clone(), stream));
    Ok(Consumer::new(shared_state, waiting, task, consumer_id))
}

/// Makes this client's region the active one for the subscription on each of the topics.
async fn take_over(context: &ConsumerContext) -> Result<(), Error> {
    let admin = Admin::new(Arc::clone(&context.shared));
    for topic in &context.settings.topics {
        let taken = admin.take_over_subscription(topic, &context.settings.subscription).await;
        match taken {
            Ok(taken) => {
                let subscription = &context.settings.subscription;
                tracing::info!(topic, %subscription, epoch = taken.epoch, "took over the subscription");
            }
            // With several topics, the subscription may not be replicated on all of them.
            Err(error)
                if error.refusal() == Some(ErrorReason::Conflict) && context.settings.topics.len() > 1 => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn run(context: ConsumerContext, shared_state: Arc<SharedState>, mut stream: SubscribeStream) {
    let mut backoff = Backoff::for_election();
    loop {
        let (opened, token_version) = (Instant::now(), stream.token_version);
        let error = match stream.serve(&context, &shared_state).await {
            End::Done => return shared_state.state.lock().end(None),
            End::Failed(error) => context.channels.retry_if_rotated(error, token_version),
        };
        if opened.elapsed() > context.shared.config.attempt_timeout {
            backoff.reset();
        }
        shared_state.state.lock().broken();
        stream = match reconnect(&context, &shared_state, &mut backoff, error).await {
            Ok(Some(stream)) => stream,
            Ok(None) => return shared_state.state.lock().end(None),
            Err(error) => return shared_state.state.lock().end(Some(error)),
        };
    }
}

/// Opens a new stream. Returns `None` if the application has closed or drained the consumer.
async fn reconnect(
    context: &ConsumerContext,
    shared_state: &SharedState,
    backoff: &mut Backoff,
    mut error: Error,
) -> Result<Option<SubscribeStream>, Error> {
    let broken = Instant::now();
    loop {
        let gone = {
            let state = shared_state.state.lock();
            state.is_drained() || (state.is_closing() && state.is_answered())
        };
        if gone {
            return Ok(None);
        }
        if !is_transient(&error, backoff.attempts()) {
            return Err(error);
        }
        let patience = match shared_state.state.lock().is_closing() {
            true => context.opening_max,
            false => context.settings.patience,
        };
        if broken.elapsed() >= patience {
            return Err(timed_out(&context.settings, patience, error));
        }
        let pause = backoff.next(retry_after(&error), &context.shared.random);
        tracing::debug!(subscription = %context.settings.subscription, %error, ?pause, "reconnecting consumer");
        tokio::time::sleep(pause).await;
        context.channels.rotate();
        let address = context.channels.any_node();
        match SubscribeStream::open(context, shared_state, &address).await {
            Ok(stream) => return Ok(Some(stream)),
            Err(met) => {
                shared_state.state.lock().broken();
                error = met;
            }
        }
    }
}

/// Whether a retry can help. A node that has just started may briefly report `NOT_FOUND` for something that exists.
fn is_transient(error: &Error, attempts: u32) -> bool {
    match error {
        Error::Refused(refused) => {
            refused.retryable
                || refused.reason == ErrorReason::Protocol
                || (refused.reason == ErrorReason::NotFound && (1..5).contains(&attempts))
        }
        other => other.retryable(),
    }
}

fn retry_after(error: &Error) -> Duration {
    match error {
        Error::Refused(refused) => refused.retry_after,
        _ => Duration::ZERO,
    }
}

fn timed_out(settings: &Settings, after: Duration, last: Error) -> Error {
    let what = format!("consume subscription {} of {}", settings.subscription, settings.topics.join(", "));
    Error::Timeout { what, after, last: Some(Box::new(last)) }
}
