//! Every publishable message can be dead-lettered, and its dead letter goes to no additional region.

use std::time::Duration;

use meridian_model::{Batch, BatchBuilder, Codec, Offset, batch, letter};
use meridian_proto::v1::PublishRequest;
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_sdk::admin::{NewLink, TopicInfo};
use meridian_sdk::consumer::Kind;
use meridian_sdk::{Consumer, Message, Start};

use crate::cluster::{Region, Settings};
use crate::producer::channel;
use crate::wait::{PATIENCE, until};

type Name = meridian_sdk::Region;

const LEASE: Duration = Duration::from_secs(30);

/// A consumer that gives every message up at its first failure.
async fn strict(region: &Region, topic: &str, dead: &str) -> Consumer {
    let consumer = region.client().consumer([topic]).subscription("strict").kind(Kind::Shared).create(true);
    let consumer = consumer.dead_letters(1, dead).lease(LEASE).start(Start::Earliest);
    consumer.open().await.expect("opens")
}

/// Gives up the next messages.
async fn give_up(consumer: &mut Consumer, messages: usize) {
    for _ in 0..messages {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        consumer.nack(&delivery).await.expect("heard");
    }
}

/// The messages of a topic's only partition, each with the regions that its batch names, once there are so many.
async fn letters(region: &Region, topic: &TopicInfo, count: usize) -> Vec<(Message, Vec<String>)> {
    until("the letters arrive", async || {
        let group = region.group(region.leader(topic).await, topic)?;
        let mut found = Vec::new();
        for stored in group.view().read(Offset(0), usize::MAX).await.ok()? {
            let stored = Batch::verify(stored.bytes).expect("a batch");
            let messages = batch::decode_messages(&stored).expect("can be read");
            found.extend(messages.into_iter().map(|message| (message, stored.header().regions.clone())));
        }
        (found.len() >= count).then_some(found)
    })
    .await
}

fn said(letter: &Message, name: &str) -> Option<String> {
    let found = letter.properties.iter().find(|(known, _)| known == name);
    found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
}

/// A batch whose checksums are right and whose body is not what its header says.
fn wrongly_packed() -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(&Message::new("nobody can unpack this"));
    let plain = builder.build().expect("a batch");
    let mut header = plain.header().clone();
    header.codec = Codec::Lz4;
    let mut bytes = Vec::new();
    header.encode(&mut bytes);
    bytes.extend_from_slice(&plain.bytes()[plain.header().header_bytes()..]);
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn undecodable_and_maximal_messages_do_not_block_dead_letters() {
    let region = Region::start().await;
    region.topic("packed").await;
    let dead = region.topic("packed-dead").await;
    let payload = Some(Payload::Batch(wrongly_packed().into()));
    let wrong =
        PublishRequest { topic: "packed".into(), partition: Some(0), payload, ..PublishRequest::default() };
    let mut publish = PublishServiceClient::new(channel(&region.address(1)));
    publish.publish(wrong).await.expect("its checksums are right");
    let producer = region.client().producer("packed").build().await.expect("opens");
    let full = (0..64).fold(Message::new("full"), |message, at| message.with_property(format!("p{at}"), "v"));
    for message in [full.clone(), Message::new("plain")] {
        producer.send(message).await.expect("taken in").await.expect("stored");
    }
    let mut consumer = strict(&region, "packed", "packed-dead").await;
    give_up(&mut consumer, 2).await;
    // The first one never reaches a consumer: its lease ends.
    region.pass(LEASE.as_millis() as u64 + 1_000).await;
    let mut letters = letters(&region, &dead, 3).await;
    letters.sort_by_key(|(letter, _)| said(letter, letter::OFFSET));
    let [(wrong, _), (fullest, _), (plain, _)] = &letters[..] else { panic!("each once: {letters:?}") };
    assert_eq!((&wrong.body[..], said(wrong, letter::OFFSET)), (&b""[..], Some("0".into())));
    assert!(said(wrong, letter::UNREADABLE).is_some_and(|why| why.contains("lz4")), "{wrong:?}");
    assert_eq!((&fullest.body[..], &fullest.properties[..64]), (&b"full"[..], &full.properties[..]));
    assert_eq!((&plain.body[..], said(plain, letter::UNREADABLE)), (&b"plain"[..], None));
    consumer.close().await;
}

/// GEO-5.
#[tokio::test(flavor = "multi_thread")]
async fn dead_letter_goes_to_no_more_regions_than_its_message() {
    let region = Region::start_with(Settings { geo: Some("eu"), ..Settings::default() }).await;
    let admin = region.client().admin();
    until("the cluster is a region", async || admin.list_links().await.ok()?.here).await;
    let [eu, us] = ["eu", "us"].map(|name| Name::parse(name).expect("a region"));
    admin.add_link(NewLink::new(us.clone(), vec!["us.example:7175".into()])).await.expect("added");
    admin.set_namespace_regions("", "", &[eu.clone(), us], None, None).await.expect("told");
    region.topic("bound").await;
    let dead = region.topic("bound-dead").await;
    let bound = region.client().producer("bound").regions([eu]).build().await.expect("opens");
    let free = region.client().producer("bound").build().await.expect("opens");
    for (producer, body) in [(&bound, "a"), (&bound, "b"), (&free, "c"), (&bound, "d")] {
        producer.send(Message::new(body)).await.expect("taken in").await.expect("stored");
    }
    let mut consumer = strict(&region, "bound", "bound-dead").await;
    give_up(&mut consumer, 4).await;
    let mut letters = letters(&region, &dead, 4).await;
    letters.sort_by_key(|(letter, _)| letter.body.clone());
    let regions: Vec<_> =
        letters.iter().map(|(letter, regions)| (&letter.body[..], regions.join(","))).collect();
    let only_eu = || "eu".to_owned();
    assert_eq!(
        regions,
        [(&b"a"[..], only_eu()), (b"b", only_eu()), (b"c", String::new()), (b"d", only_eu())]
    );
    consumer.close().await;
}
