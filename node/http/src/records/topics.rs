//! `GET` of topics, partitions, brokers and the cluster. All but offsets come from this node's metadata.

use super::{Call, Gateway, Response};
use highwater_client::offsets::{EARLIEST, LATEST, list_all};
use highwater_client::{ClientError, Lane};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::security::Operation::{Describe, DescribeConfigs};
use highwater_core::security::Resource;
use highwater_core::time::Timestamp;
use highwater_rest::topics::{self, find_partition, find_topic};
use highwater_rest::{MetadataRoute, RestApiError, RestErrorCode, media};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// After this time without an answer the leader is looked up again.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn answer(
    gateway: &Arc<Gateway>,
    call: Call,
    route: MetadataRoute,
) -> Result<Response, RestApiError> {
    let image = gateway.node.image();
    let caller = &call.caller;
    let described = |name: &str| {
        caller.check(Describe, Resource::topic(name))?;
        find_topic(&image, name)
    };
    let body = match route {
        MetadataRoute::Topics => {
            topics::names(&image, &|name| caller.allows(Describe, Resource::topic(name)))
        }
        MetadataRoute::Topic { topic } => {
            let topic = described(&topic)?;
            let mut configs = String::new();
            if caller.allows(DescribeConfigs, Resource::topic(&topic.name)) {
                configs = topics::configs(&image, gateway.node.plan_context(), topic);
            }
            topics::topic(topic, &configs)
        }
        MetadataRoute::Partitions { topic } => topics::partitions(described(&topic)?),
        MetadataRoute::Partition { topic, partition } => {
            let index = PartitionIndex(partition);
            topics::partition(index, find_partition(described(&topic)?, index)?)
        }
        MetadataRoute::Offsets { topic, partition } => {
            let lane = Lane { topic: described(&topic)?.name.clone(), partition: PartitionIndex(partition) };
            offsets(gateway, &lane).await?
        }
        MetadataRoute::Brokers => topics::brokers(&image),
        MetadataRoute::Clusters => {
            return Ok(Response::json(media::JSON, topics::clusters(&image, &clusters_url(&call))));
        }
        MetadataRoute::Cluster { cluster } => {
            topics::check_cluster(&image, &cluster)?;
            return Ok(Response::json(media::JSON, topics::cluster(&image, &clusters_url(&call))));
        }
    };
    Ok(Response::json(media::V2, body))
}

fn clusters_url(call: &Call) -> String {
    let prefix = if call.target().starts_with("/kafka/") { "/kafka" } else { "" };
    format!("{}{prefix}/v3/clusters", call.base_url())
}

/// Asks the partition's leader, and waits through an election.
async fn offsets(gateway: &Gateway, lane: &Lane) -> Result<String, RestApiError> {
    let mut why = ClientError::TimedOut;
    let attempts = async {
        loop {
            find_partition(find_topic(&gateway.node.image(), &lane.topic)?, lane.partition)?;
            let attempt = async {
                let beginning = offset(gateway, lane, EARLIEST).await?;
                Ok(topics::offsets(beginning, offset(gateway, lane, LATEST).await?))
            };
            match timeout(ATTEMPT_TIME_MAX, attempt).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => why = error,
                Err(_) => gateway.client.forget(&lane.topic),
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(gateway.settings.request_timeout, attempts).await.unwrap_or_else(|_| {
        let Lane { topic, partition } = lane;
        let message =
            format!("No leader of partition {partition} of topic {topic} has answered ({why}). Try again.");
        Err(RestApiError::new(RestErrorCode::Unavailable, message))
    })
}

async fn offset(gateway: &Gateway, lane: &Lane, which: Timestamp) -> Result<Offset, ClientError> {
    let found = list_all(&gateway.client, [lane], which).await?;
    let offset = found.offsets.get(lane).map(|found| found.offset);
    offset.ok_or(found.failed.unwrap_or(ClientError::Correlation))
}
