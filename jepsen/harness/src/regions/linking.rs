//! Links every pair of regions, as an operator would.

use std::time::Duration;

use anyhow::{Context, Result};
use meridian_sdk::Region;
use meridian_sdk::admin::{LinkToken, NewLink, NewTopic};

use super::Regions;
use crate::wait;

const TENANT: &str = "default";
const NAMESPACE: &str = "default";
/// How long what was said in one region may take to be so in the others.
const APPEARS_MAX: Duration = Duration::from_secs(30);
/// What the regions show to each other.
const TOKEN: &str = "a-secret-of-this-run";

impl Regions {
    /// Adds a link from each region to each other one, then lets the default namespace replicate everywhere: the first
    /// region is told, and becomes its home.
    ///
    /// # Errors
    /// If a region refuses.
    pub async fn link(&self) -> Result<()> {
        let names: Vec<&str> = self.names().collect();
        let region =
            |name: &str| Region::parse(name).with_context(|| format!("{name} is not a valid region name"));
        let all: Vec<Region> = names.iter().map(|name| region(name)).collect::<Result<_>>()?;
        for from in &names {
            let admin = self.cluster(from)?.client(3)?;
            for to in names.iter().filter(|to| *to != from) {
                let link = NewLink {
                    token: Some(LinkToken::new(TOKEN)),
                    accepted_tokens: vec![LinkToken::new(TOKEN)],
                    ..NewLink::new(region(to)?, self.endpoints(from, to)?)
                };
                admin.admin().add_link(link).await.with_context(|| format!("link {from} to {to}"))?;
            }
        }
        let first = names.first().context("no region")?;
        let client = self.cluster(first)?.client(3)?;
        let admin = client.admin();
        admin
            .set_namespace_regions(TENANT, NAMESPACE, &all, None, None)
            .await
            .context("set the namespace's regions")?;
        Ok(())
    }

    /// Creates a topic in the first region, and waits until every one has it.
    ///
    /// # Errors
    /// If it is refused, or does not appear somewhere within half a minute.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<()> {
        let (name, partitions) = (topic.name.clone(), topic.partitions as usize);
        let names: Vec<&str> = self.names().collect();
        let first = names.first().context("no region")?;
        self.cluster(first)?.client(1)?.admin().create_topic(topic).await.context("create the topic")?;
        for region in &names {
            let client = self.cluster(region)?.client(1)?;
            wait::until(&format!("{name} to appear in {region}"), APPEARS_MAX, async || {
                let known = client.admin().get_topic(&name).await.ok()?;
                (known.partitions.len() == partitions).then_some(())
            })
            .await?;
        }
        Ok(())
    }
}
