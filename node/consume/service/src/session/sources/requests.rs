//! Routes a consumer's requests to one of its partitions or to all of them.

use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::subscription_start::At;
use meridian_proto::v1::{ErrorReason, Failure, SubscribeSeek, SubscriptionStart};

use super::{Sources, State};
use crate::session::confirmed;
use crate::settings::one_partition;

impl Sources {
    /// The numbers of the sources that have not ended.
    pub(super) fn live(&self) -> impl Iterator<Item = u32> {
        let live = self.sources.iter().filter(|(_, source)| !matches!(source.state, State::Over));
        live.map(|(number, _)| *number)
    }

    /// Forwards a request to `source`, or to every live source if that is `None`.
    pub(in crate::session) fn ask(
        &mut self,
        number: u64,
        source: Option<u32>,
        request: Request,
    ) -> Result<(), Failure> {
        let sources: Vec<u32> = match source {
            Some(source) => vec![source],
            None => self.live().collect(),
        };
        if let Request::Seek(SubscribeSeek { source: None, to, .. }) = &request {
            if sources.is_empty() {
                let name = &self.consumer.subscription;
                let why = format!("no partition of subscription {name:?} is attached yet; retry once one is");
                return Err(Failure::new(ErrorReason::Unavailable, why));
            }
            if let Some(SubscriptionStart { at: Some(At::Offset(_)) }) = to {
                one_partition("to", sources.len())?;
            }
        }
        for source in &sources {
            let known = self.sources.get(source);
            let Some(known) = known else {
                return Err(Failure::invalid("source", format!("this stream has no source {source}")));
            };
            if !matches!(known.state, State::Attached(_)) {
                let why = "the partition has no leader at the moment; retry once it is attached";
                return Err(self.failure(*source, ErrorReason::Unavailable, why));
            }
        }
        if source.is_none() {
            self.seeks.insert(number, sources.len());
        }
        for source in sources {
            let asked = self.sources.get_mut(&source).is_none_or(|source| source.held.ask(&request));
            if !asked {
                let why = "the consumer has too many pending requests";
                return Err(self.failure(source, ErrorReason::Throttled, why));
            }
            self.send_to(source, request.clone());
        }
        Ok(())
    }

    /// Filters a confirmation, so that a seek of all partitions is confirmed only by the last of them.
    pub(in crate::session) fn confirmed(&mut self, response: Response) -> Option<Response> {
        let Response::Confirmed(mut frame) = response else { return None };
        frame.requests.retain(|request| match self.seeks.get_mut(request) {
            Some(left) if *left > 1 => {
                *left -= 1;
                false
            }
            _ => {
                self.seeks.remove(request);
                true
            }
        });
        confirmed(frame.requests)
    }
}
