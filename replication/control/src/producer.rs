//! Named producers, which get a higher epoch each time they are opened (LOG-6).

use meridian_machine::{Effect, Table};
use meridian_model::{ProducerId, TopicName, name};
use serde::{Deserialize, Serialize};

use super::access::Counted;
use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal};

/// A producer with a name that the client chose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedProducer {
    /// The topic that it publishes to.
    pub topic: TopicName,
    /// The producer's name.
    pub name: String,
    /// The epoch of its last opening.
    pub epoch: u32,
}

impl NamedProducer {
    /// The producer id in its batches.
    pub fn id(&self) -> ProducerId {
        producer_id(&self.topic, &self.name)
    }
}

impl Stored for NamedProducer {
    const TABLE: Table = Table::NamedProducer;

    fn key(&self) -> Vec<u8> {
        join_key(&[self.topic.tenant(), self.topic.namespace(), self.topic.topic(), &self.name])
    }
}

/// The identity of a named producer: the first 16 bytes of BLAKE3 over the topic's resource name, a zero
/// byte, and the name.
pub fn producer_id(topic: &TopicName, name: &str) -> ProducerId {
    let mut hasher = blake3::Hasher::new();
    hasher.update(topic.resource().as_bytes());
    hasher.update(&[0]);
    hasher.update(name.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    ProducerId(id)
}

impl ControlMachine {
    pub(super) fn open_producer(
        &mut self,
        topic: &TopicName,
        name: &str,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        name::check("producer", name)?;
        self.live_topic(topic)?;
        let key = (topic.clone(), name.to_owned());
        let last = match self.producers.get(&key) {
            Some(known) => known.epoch,
            None => {
                let have = self.producers.len();
                ControlRefusal::at_limit("named producers", have, self.bounds.producers_max)?;
                self.core.epoch_floor
            }
        };
        let epoch_max = self.bounds.epoch_max;
        let no_epoch =
            || ControlRefusal::Limit { what: "epochs of a producer".into(), max: u64::from(epoch_max) };
        let epoch = last
            .checked_add(u32::from(!planted!(EpochStays) || last == 0))
            .filter(|epoch| *epoch <= epoch_max)
            .ok_or_else(no_epoch)?;
        let opened = NamedProducer { topic: topic.clone(), name: name.to_owned(), epoch };
        effects.push(opened.put());
        let producer = opened.id();
        if self.producers.insert(key, opened).is_none() {
            self.counts.add(topic, Counted::NamedProducers, 1);
        }
        Ok(ControlDone::ProducerOpened { producer, epoch })
    }

    /// Forgets the producers of a deleted topic. Their epochs are not reused, so that an old producer cannot be
    /// mistaken for one of a new topic with the same name.
    pub(super) fn forget_producers_of(&mut self, topic: &TopicName, effects: &mut Vec<Effect>) {
        let gone: Vec<NamedProducer> = self.producers_of(topic).cloned().collect();
        for producer in gone {
            if !planted!(ForgetsFloor) {
                self.core.epoch_floor = self.core.epoch_floor.max(producer.epoch);
            }
            effects.push(producer.delete());
            self.producers.remove(&(producer.topic, producer.name));
            self.counts.add(topic, Counted::NamedProducers, -1);
        }
    }
}
