//! Fetches metadata while brokers are still starting. A broker that the controller has not admitted yet lists
//! no brokers in its Metadata response, and the rest of its metadata is stale.

use super::{BrokerAddress, ClusterClient, METADATA_AGE_MS_MAX};
use crate::{Awaited, ClientError};
use highwater_core::ids::PartitionIndex;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{MetadataRequest, MetadataResponse};

impl ClusterClient {
    /// Sends `request` to one broker after another, and returns the first Metadata response that lists brokers
    /// or has a top-level error, with its sender's address. A broker that is still starting lists no brokers.
    ///
    /// If every responding broker is still starting, a request with an empty topic list returns such a broker's
    /// response, and any other request fails with a retriable error.
    pub(super) async fn fetch_metadata(
        &self,
        request: &MetadataRequest,
    ) -> Result<(BrokerAddress, MetadataResponse), ClientError> {
        let mut starting = Vec::new();
        let (responder, response) = loop {
            let (responder, response) = self.send_to_any(request).await?;
            if !response.brokers.is_empty() || response.error_code.is_error() {
                return Ok((responder, response));
            }
            if starting.contains(&responder) {
                break (responder, response);
            }
            // Mark the broker as outdated, so that all other brokers are tried before it is tried again.
            self.state().record_metadata_age(responder.clone(), i64::MAX);
            starting.push(responder);
        };
        if request.topics.as_ref().is_some_and(Vec::is_empty) {
            return Ok((responder, response));
        }
        let error = broker_starting_error(&responder, response.age_ms);
        for name in request.topics.iter().flatten().filter_map(|topic| topic.name.as_deref()) {
            self.state().waits.record_failure(Awaited::Leader(name.into(), PartitionIndex(0)), &error);
        }
        Err(error)
    }
}

/// Builds the retriable error which reports that `broker` is still starting. `age_ms` is the age of that
/// broker's metadata.
fn broker_starting_error(broker: &BrokerAddress, age_ms: i64) -> ClientError {
    let reason = if age_ms > METADATA_AGE_MS_MAX {
        format!(
            "it has found no active controller for {} s, and most of the voters must run and reach each other",
            age_ms / 1000
        )
    } else {
        "the controller has not let it in yet".to_owned()
    };
    let message = format!("the broker at {broker} is starting, or knows no active broker: {reason}");
    ClientError::Kafka(ErrorCode::LeaderNotAvailable, Some(message))
}
