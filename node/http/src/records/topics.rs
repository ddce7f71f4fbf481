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

/// After this time without a response, the client looks up the leader again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) async fn handle(
    gateway: &Arc<Gateway>,
    call: Call,
    route: MetadataRoute,
) -> Result<Response, RestApiError> {
    let image = gateway.node.image();
    let caller = &call.caller;
    let authorized_topic = |name: &str| {
        caller.check(Describe, Resource::topic(name))?;
        find_topic(&image, name)
    };
    let body = match route {
        MetadataRoute::Topics => {
            topics::names(&image, &|name| caller.is_allowed(Describe, Resource::topic(name)))
        }
        MetadataRoute::Topic { topic } => {
            let topic = authorized_topic(&topic)?;
            let mut configs = String::new();
            if caller.is_allowed(DescribeConfigs, Resource::topic(&topic.name)) {
                configs = topics::configs(&image, gateway.node.plan_context(), topic);
            }
            topics::topic(topic, &configs)
        }
        MetadataRoute::Partitions { topic } => topics::partitions(authorized_topic(&topic)?),
        MetadataRoute::Partition { topic, partition } => {
            let index = PartitionIndex(partition);
            topics::partition(index, find_partition(authorized_topic(&topic)?, index)?)
        }
        MetadataRoute::Offsets { topic, partition } => {
            let partition_name =
                Lane { topic: authorized_topic(&topic)?.name.clone(), partition: PartitionIndex(partition) };
            offsets(gateway, &partition_name).await?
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

/// Requests the start and end offsets from the partition's leader, and retries during an election.
async fn offsets(gateway: &Gateway, partition_name: &Lane) -> Result<String, RestApiError> {
    let mut last_error = ClientError::TimedOut;
    let attempts = async {
        loop {
            find_partition(
                find_topic(&gateway.node.image(), &partition_name.topic)?,
                partition_name.partition,
            )?;
            let attempt = async {
                let beginning = offset(gateway, partition_name, EARLIEST).await?;
                Ok(topics::offsets(beginning, offset(gateway, partition_name, LATEST).await?))
            };
            match timeout(ATTEMPT_TIMEOUT, attempt).await {
                Ok(Ok(body)) => return Ok(body),
                Ok(Err(error)) => last_error = error,
                Err(_) => gateway.client.forget(&partition_name.topic),
            }
            sleep(RETRY_BACKOFF).await;
        }
    };
    timeout(gateway.settings.request_timeout, attempts).await.unwrap_or_else(|_| {
        let Lane { topic, partition } = partition_name;
        let message = format!(
            "No leader of partition {partition} of topic {topic} has answered ({last_error}). Try again."
        );
        Err(RestApiError::new(RestErrorCode::Unavailable, message))
    })
}

async fn offset(
    gateway: &Gateway,
    partition_name: &Lane,
    timestamp: Timestamp,
) -> Result<Offset, ClientError> {
    let found = list_all(&gateway.client, [partition_name], timestamp).await?;
    let offset = found.offsets.get(partition_name).map(|found| found.offset);
    offset.ok_or(found.failed.unwrap_or(ClientError::Correlation))
}
