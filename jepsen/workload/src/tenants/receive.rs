//! Readers and consumers that record every message that reaches them, and come back whenever their stream ends.

use meridian_history::{Done, Receive};
use meridian_proto::v1::read_request::Start;
use meridian_proto::v1::read_service_client::ReadServiceClient;
use meridian_proto::v1::{ReadFormat, ReadRequest};
use meridian_sdk::Client;
use tokio::time::sleep;

use super::publish::published_by;
use super::{Account, PATIENCE, RETRY_AFTER, Tenants};
use crate::once::attempt;
use crate::region::Region;

impl<R: Region> Tenants<R> {
    /// Follows the end of a node's own replica forever, so that no other node is involved in the read.
    pub(super) async fn read(&self, region: &R, account: &Account, node: u64, topic: &str, partition: u32) {
        while let Ok(channel) = region.channel(node) {
            let request = account.sign(ReadRequest {
                topic: topic.into(),
                partition,
                start: Some(Start::Latest(true)),
                follow: true,
                format: ReadFormat::Messages.into(),
                replica_node: Some(node),
                ..ReadRequest::default()
            });
            let mut client = ReadServiceClient::new(channel);
            if let Ok(mut pages) = attempt(PATIENCE, client.read(request)).await {
                while let Ok(Some(page)) = pages.message().await {
                    page.messages.iter().for_each(|message| self.record_receipt(account, &message.body));
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Consumes a subscription forever. `client` has the account's token.
    pub(super) async fn consume(&self, client: Client, account: &Account, topic: &str, subscription: &str) {
        loop {
            if let Ok(mut consumer) = client.consumer([topic]).subscription(subscription).open().await {
                while let Some(Ok(delivery)) = consumer.next().await {
                    self.record_receipt(account, &delivery.body);
                    drop(consumer.ack(&delivery));
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    fn record_receipt(&self, account: &Account, body: &[u8]) {
        // The checker doubts a history in which a message has no publish.
        let published_by = published_by(body).unwrap_or(u64::MAX);
        self.invoke(Receive { principal: account.principal.clone(), published_by, received: None })
            .ok(Done {});
    }
}
