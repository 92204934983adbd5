//! Tracks a consumer's requests in flight by request number.

use std::collections::BTreeMap;

use super::hold::Slot;
use super::outbox::{Action, RequestKey};
use super::settling::Waiter;

/// A request that waits for its response.
#[derive(Debug)]
pub(super) enum SentRequest {
    Actions { key: RequestKey, actions: Vec<Action> },
    Seek { waiter: Waiter },
}

/// The requests in flight. Their number is bounded: a partition has at most one per action and set of epochs, and seeks
/// have their own limit.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    last: u64,
    open: BTreeMap<u64, SentRequest>,
}

impl InFlight {
    /// Registers a request and returns its number. Numbers start at 1 and increase across streams.
    pub(super) fn register(&mut self, sent: SentRequest) -> u64 {
        self.last += 1;
        self.open.insert(self.last, sent);
        self.last
    }

    /// Removes an answered request. Returns `None` if it was abandoned or never sent.
    pub(super) fn answered(&mut self, request: u64) -> Option<SentRequest> {
        self.open.remove(&request)
    }

    /// Removes all requests, because the stream broke.
    pub(super) fn lose_all(&mut self) -> Vec<SentRequest> {
        std::mem::take(&mut self.open).into_values().collect()
    }

    /// Removes the requests of a partition that was detached.
    pub(super) fn lose(&mut self, slot: Slot) -> Vec<SentRequest> {
        let of_slot =
            |sent: &SentRequest| matches!(sent, SentRequest::Actions { key: (of, ..), .. } if *of == slot);
        let lost: Vec<u64> =
            self.open.iter().filter(|(_, sent)| of_slot(sent)).map(|(request, _)| *request).collect();
        lost.into_iter().filter_map(|request| self.open.remove(&request)).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::super::hold::Epochs;
    use super::super::outbox::ActionKind;
    use super::*;

    fn about(slot: u32) -> SentRequest {
        let key = (Slot(slot), Epochs::default(), ActionKind::Ack);
        SentRequest::Actions { key, actions: Vec::new() }
    }

    #[test]
    fn response_matches_its_request_once() {
        let mut in_flight = InFlight::default();
        let (first, second) = (in_flight.register(about(1)), in_flight.register(about(2)));
        assert_eq!((first, second), (1, 2));
        assert!(matches!(in_flight.answered(2), Some(SentRequest::Actions { key: (Slot(2), ..), .. })));
        assert!(in_flight.answered(2).is_none() && in_flight.answered(99).is_none());
    }

    #[test]
    fn detached_partition_loses_only_its_requests() {
        let mut in_flight = InFlight::default();
        for slot in [1, 2, 1] {
            in_flight.register(about(slot));
        }
        in_flight.register(SentRequest::Seek { waiter: Waiter::none() });
        assert_eq!((in_flight.lose(Slot(1)).len(), in_flight.lose_all().len()), (2, 2));
        assert!(in_flight.is_empty());
        assert_eq!(in_flight.register(about(1)), 5, "numbers go on rising");
    }
}
