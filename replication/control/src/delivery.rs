//! Per-topic delay and expiry settings. A topic with default settings has no row.

use meridian_machine::{Effect, Table};
use meridian_model::TopicName;
use meridian_model::limits::DELAY_MS_MAX;
use meridian_model::topology::{DeliveryPolicy, Retention};
use serde::{Deserialize, Serialize};

use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal};

/// The row of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TopicDelivery {
    pub(super) topic: TopicName,
    pub(super) delivery: DeliveryPolicy,
}

impl Stored for TopicDelivery {
    const TABLE: Table = Table::TopicDelivery;

    fn key(&self) -> Vec<u8> {
        join_key(&[self.topic.tenant(), self.topic.namespace(), self.topic.topic()])
    }
}

impl ControlMachine {
    /// A topic's own delay and expiry settings, without its namespace's defaults.
    pub fn own_delivery(&self, topic: &TopicName) -> DeliveryPolicy {
        self.deliveries.get(topic).copied().unwrap_or_default()
    }

    pub(super) fn configure_topic(
        &mut self,
        name: &TopicName,
        retention: Retention,
        delivery: DeliveryPolicy,
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check(delivery)?;
        let done = self.update_topic(name, retention, expected_version, effects)?;
        let row = TopicDelivery { topic: name.clone(), delivery };
        if delivery != DeliveryPolicy::default() {
            effects.push(row.put());
            self.deliveries.insert(row.topic, delivery);
        } else if self.deliveries.remove(name).is_some() {
            effects.push(row.delete());
        }
        Ok(done)
    }

    pub(super) fn forget_delivery_of(&mut self, name: &TopicName, effects: &mut Vec<Effect>) {
        if let Some(delivery) = self.deliveries.remove(name).filter(|_| !planted!(KeepsDeliveryOfDeleted)) {
            effects.push(TopicDelivery { topic: name.clone(), delivery }.delete());
        }
    }
}

pub(super) fn check(delivery: DeliveryPolicy) -> Result<(), ControlRefusal> {
    match delivery.wrong_field() {
        Some("ttl_ms") if planted!(TtlOfNothing) => Ok(()),
        Some(field) => {
            let why = format!("between 1 and {DELAY_MS_MAX} ms; leave it out for the default");
            Err(ControlRefusal::invalid(field, why))
        }
        None => Ok(()),
    }
}
