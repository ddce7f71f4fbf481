//! Asks for metadata while brokers start. One that the cluster has not let in yet names no broker, and knows nothing that is current.

use super::{AGE_MS_MAX, BrokerAddress, Brokers};
use crate::{Awaited, ClientError};
use highwater_core::ids::PartitionIndex;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{MetadataRequest, MetadataResponse};

impl Brokers {
    /// The first answer of a broker that is not starting. If all that answer are, only a request for no topics gets their answer.
    pub(super) async fn ask_for_metadata(
        &self,
        request: &MetadataRequest,
    ) -> Result<(BrokerAddress, MetadataResponse), ClientError> {
        let mut starting = Vec::new();
        let (by, answer) = loop {
            let (by, answer) = self.ask(request).await?;
            if !answer.brokers.is_empty() || answer.error_code.is_error() {
                return Ok((by, answer));
            }
            if starting.contains(&by) {
                break (by, answer);
            }
            // All others are asked before this one is asked again.
            self.view().note_age(by.clone(), i64::MAX);
            starting.push(by);
        };
        if request.topics.as_ref().is_some_and(Vec::is_empty) {
            return Ok((by, answer));
        }
        let error = is_starting(&by, answer.age_ms);
        for name in request.topics.iter().flatten().filter_map(|topic| topic.name.as_deref()) {
            self.view().waits.lacks(Awaited::Leader(name.into(), PartitionIndex(0)), &error);
        }
        Err(error)
    }
}

/// An error after which callers try again.
fn is_starting(broker: &BrokerAddress, age_ms: i64) -> ClientError {
    let why = if age_ms > AGE_MS_MAX {
        format!(
            "it has found no active controller for {} s, and most of the voters must run and reach each other",
            age_ms / 1000
        )
    } else {
        "the controller has not let it in yet".to_owned()
    };
    let message = format!("the broker at {broker} is starting, or knows no active broker: {why}");
    ClientError::Kafka(ErrorCode::LeaderNotAvailable, Some(message))
}
