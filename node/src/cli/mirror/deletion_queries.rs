//! The queries with which `highwater topic delete` finds out whether a mirror protects its topics. A query that fails
//! must not pass for the response that no mirror exists.

use super::controller::send_with_retries;
use highwater_client::ClientError;
use highwater_core::metadata::FORMAT_FEATURE;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::client::Client;
use highwater_operations::error::error_text;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ApiVersionsRequest;
use std::time::Duration;
use tokio::time::timeout;

/// How long a deletion waits for the controller to describe the mirrors. Long enough for a controller election.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of topic names that always fit into one query.
const QUERIED_TOPICS_MAX: usize = 200;

/// Returns the cluster's metadata format level, or `None` if the cluster has none or cannot be reached.
pub(super) async fn format_level(client: &Client) -> Option<i16> {
    let request = ApiVersionsRequest {
        client_software_name: "highwater-cli".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let features = client.any().await.ok()?.send(&request).await.ok()?.finalized_features;
    features.iter().find(|feature| feature.name == FORMAT_FEATURE).map(|feature| feature.max_version_level)
}

/// The reason why the controller has not described its mirrors.
pub(super) enum QueryError {
    /// The user lacks the describe permission on the cluster.
    Denied,
    /// The controller runs an earlier release.
    Unsupported,
    /// The controller has not responded in time, or has failed.
    Unavailable(String),
}

/// Sends `command` until a controller replies or [`CONTROLLER_TIMEOUT`] has passed.
pub(super) async fn query(
    client: &Client,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, QueryError> {
    match timeout(CONTROLLER_TIMEOUT, send_with_retries(client, command)).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _))) => Err(QueryError::Denied),
        Ok(Err(ClientError::Kafka(ErrorCode::InvalidRequest, _) | ClientError::UnsupportedApi(_))) => {
            Err(QueryError::Unsupported)
        }
        Ok(Err(error)) => Err(QueryError::Unavailable(error_text(&error))),
        Err(_) => Err(QueryError::Unavailable(format!(
            "the controller did not respond within {} seconds",
            CONTROLLER_TIMEOUT.as_secs()
        ))),
    }
}

pub(super) async fn query_mirrors(client: &Client) -> Result<Vec<MirrorStatus>, QueryError> {
    match query(client, &MirrorControlRequest::Status { name: None }).await? {
        MirrorControlReply::Status(mirrors) => Ok(mirrors),
        _ => Err(QueryError::Unsupported),
    }
}

/// Explains why the deletion of `topics` needs `--force` after `error` has prevented the checks. Returns `None` if no
/// mirror protects any of them, or if the controller runs a release that does not support the query.
pub(super) async fn unchecked_reason(
    client: &Client,
    topics: &[String],
    error: &QueryError,
) -> Option<String> {
    let unknown = |reason: &str| {
        Some(format!("it is unknown whether a mirror protects these topics: {reason}\n  repeat this command"))
    };
    match error {
        QueryError::Denied => {}
        QueryError::Unsupported => return None,
        QueryError::Unavailable(reason) => return unknown(reason),
    }
    let mut protected = Vec::new();
    for chunk in topics.chunks(QUERIED_TOPICS_MAX) {
        match query(client, &MirrorControlRequest::ProtectedTopics(chunk.to_vec())).await {
            Ok(MirrorControlReply::Done(names)) => protected.extend(names),
            Err(QueryError::Unavailable(reason)) => return unknown(&reason),
            Ok(_) | Err(QueryError::Denied | QueryError::Unsupported) => return None,
        }
    }
    (!protected.is_empty()).then(|| {
        format!(
            "a mirror has copied {}, and this may be the only copy of some records\n  comparing it with the source \
             needs the describe permission on the cluster: repeat this command as a user who has it",
            format_name_list(&protected)
        )
    })
}
