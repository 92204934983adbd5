//! Administers topics.

use futures::FutureExt;
use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_proto::admin as wire;
use meridian_proto::requests::delivery_to_wire;

use super::types::{retention_to_wire, topic_from_wire};
use super::{Admin, Changed, Created, Deleted, NewTopic, PAGE_ROWS, PartitionsAdded, TopicInfo, service};
use crate::Error;

impl Admin {
    /// Creates a topic, and waits a bounded time for its partitions to have leaders.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<Created, Error> {
        let what = format!("create topic {}", topic.name);
        let request = wire::CreateTopicRequest {
            topic: topic.name,
            partitions: topic.partitions,
            replication: topic.replication,
            retention: Some(retention_to_wire(topic.retention)),
            request_id: self.request_id(),
            delivery: Some(delivery_to_wire(topic.delivery)),
        };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).create_topic(request).await }.boxed()
        });
        let response = call.await?;
        Ok(Created {
            topic: topic_from_wire(response.topic)?,
            control_index: response.control_index,
            pending_partitions: response.pending_partitions,
        })
    }

    /// Returns a topic's settings and partitions.
    pub async fn get_topic(&self, topic: &str) -> Result<TopicInfo, Error> {
        let what = format!("describe topic {topic}");
        let request = wire::GetTopicRequest { topic: topic.into() };
        let call = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { service(channel).get_topic(request).await }.boxed()
        });
        topic_from_wire(call.await?.topic)
    }

    /// Lists the topics of a namespace. An empty `tenant` means `default`, and an empty `namespace` means all of them.
    pub async fn list_topics(&self, tenant: &str, namespace: &str) -> Result<Vec<TopicInfo>, Error> {
        let (mut topics, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = wire::ListTopicsRequest {
                tenant: tenant.into(),
                namespace: namespace.into(),
                page_size: PAGE_ROWS,
                page_token,
            };
            let call = self.shared.call("list topics", |channel| {
                let request = request.clone();
                async move { service(channel).list_topics(request).await }.boxed()
            });
            let page = call.await?;
            for topic in page.topics {
                topics.push(topic_from_wire(Some(topic))?);
            }
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(topics);
            }
        }
    }

    /// Replaces a topic's retention limits. With an `etag`, the call fails if the topic has changed since it was read;
    /// without one it is unconditional.
    pub async fn update_topic(
        &self,
        topic: &str,
        retention: Retention,
        etag: Option<&str>,
    ) -> Result<Changed, Error> {
        self.change_topic(topic, retention, None, etag).await
    }

    /// Replaces a topic's retention limits and its delivery policy. `etag` works as in [`Admin::update_topic`].
    pub async fn configure_topic(
        &self,
        topic: &str,
        retention: Retention,
        delivery: DeliveryPolicy,
        etag: Option<&str>,
    ) -> Result<Changed, Error> {
        self.change_topic(topic, retention, Some(delivery), etag).await
    }

    async fn change_topic(
        &self,
        topic: &str,
        retention: Retention,
        delivery: Option<DeliveryPolicy>,
        etag: Option<&str>,
    ) -> Result<Changed, Error> {
        let what = format!("update topic {topic}");
        let request = wire::UpdateTopicRequest {
            topic: topic.into(),
            retention: Some(retention_to_wire(retention)),
            etag: etag.unwrap_or_default().into(),
            request_id: self.request_id(),
            delivery: delivery.map(delivery_to_wire),
        };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).update_topic(request).await }.boxed()
        });
        let response = call.await?;
        self.shared.metadata.forget(topic);
        Ok(Changed {
            topic: topic_from_wire(response.topic)?,
            control_index: response.control_index,
            pending_partitions: response.pending_partitions,
        })
    }

    /// Raises the number of partitions to `total`. This changes which partition a key maps to, so a key's earlier and
    /// later messages have no order relative to each other. The result carries that warning.
    pub async fn add_partitions(&self, topic: &str, total: u32) -> Result<PartitionsAdded, Error> {
        let what = format!("add partitions to topic {topic}");
        let request =
            wire::AddPartitionsRequest { topic: topic.into(), total, request_id: self.request_id() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).add_partitions(request).await }.boxed()
        });
        let response = call.await?;
        self.shared.metadata.forget(topic);
        Ok(PartitionsAdded {
            topic: topic_from_wire(response.topic)?,
            control_index: response.control_index,
            warning: response.warning,
        })
    }

    /// Deletes a topic with all its messages.
    pub async fn delete_topic(&self, topic: &str) -> Result<Deleted, Error> {
        let what = format!("delete topic {topic}");
        let request = wire::DeleteTopicRequest { topic: topic.into(), request_id: self.request_id() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).delete_topic(request).await }.boxed()
        });
        let response = call.await?;
        self.shared.metadata.forget(topic);
        Ok(Deleted { control_index: response.control_index, pending: response.pending })
    }
}
