//! Maps the method and path of an HTTP request to a [`Route`].

use crate::instances::fencing::InstanceIncarnation;
use crate::{RestApiError, RestErrorCode};
use highwater_schema::json::shortened;
use percent_encoding::percent_decode_str;

/// The REST API endpoint that a request addresses. Names from the path are percent-decoded, but not validated
/// further.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// `GET /`, which tools use to test their connection.
    Root,
    Metadata(MetadataRoute),
    Produce {
        topic: String,
        partition: Option<i32>,
    },
    ProduceV3 {
        cluster: String,
        topic: String,
    },
    Events {
        topic: String,
    },
    Consumers {
        group: String,
        call: ConsumerRoute,
    },
}

/// A read-only request for metadata about the cluster, its brokers, topics or partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRoute {
    Topics,
    Topic { topic: String },
    Partitions { topic: String },
    Partition { topic: String, partition: i32 },
    Offsets { topic: String, partition: i32 },
    Brokers,
    Clusters,
    Cluster { cluster: String },
}

/// A route under `/consumers/GROUP`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerRoute {
    Create,
    Instance { name: String, incarnation: Option<InstanceIncarnation>, action: InstanceAction },
}

/// The operation that a request performs on a consumer instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceAction {
    Delete,
    Commit,
    Committed,
    Subscribe,
    Subscription,
    Unsubscribe,
    Assign,
    Assignment,
    Seek,
    SeekToBeginning,
    SeekToEnd,
    Records,
}

impl Route {
    /// Finds the route for a method and a path without its query string. Fails with 404 for an unknown path or
    /// an invalid partition number, with 405 if the path does not support the method, and with 400 if a name in
    /// the path is not UTF-8.
    pub fn parse(method: &str, path: &str) -> Result<Self, RestApiError> {
        if let Some(route) = Self::find(method, path)? {
            return Ok(route);
        }
        let methods = Self::allowed_methods(path);
        if methods.is_empty() {
            return Err(RestApiError::new(
                RestErrorCode::NotFound,
                "There is no such route. This port serves /topics, /topics/TOPIC, /topics/TOPIC/partitions, \
                 /topics/TOPIC/events, /consumers/GROUP, /brokers, /v3/clusters and /v3/clusters/ID/topics/TOPIC/records.",
            ));
        }
        Err(RestApiError::new(
            RestErrorCode::MethodNotAllowed,
            format!("This route takes {methods}, not {}.", shortened(method)),
        ))
    }

    /// Returns the methods that `path` supports, formatted for the `Allow` header.
    pub fn allowed_methods(path: &str) -> String {
        let mut methods = vec!["GET", "HEAD", "POST", "DELETE"];
        methods.retain(|method| matches!(Self::find(method, path), Ok(Some(_))));
        methods.join(", ")
    }

    /// Returns the label that identifies this route in metrics.
    pub const fn label(&self) -> &'static str {
        match self {
            Self::Root | Self::Metadata(_) => "metadata",
            Self::Produce { .. } | Self::ProduceV3 { .. } => "produce",
            Self::Events { .. } => "events",
            Self::Consumers { .. } => "consumers",
        }
    }

    fn find(method: &str, path: &str) -> Result<Option<Self>, RestApiError> {
        // Tolerate extra slashes at either end, which tools produce when they join a base URL and a path. An
        // empty segment in the middle is a missing name.
        let segments = Vec::from_iter(path.trim_matches('/').split_terminator('/'));
        if segments.contains(&"") {
            return Ok(None);
        }
        let segments = match segments.as_slice() {
            // Confluent Cloud and Confluent Server serve version 3 under /kafka.
            ["kafka", "v3", ..] => &segments[1..],
            all => all,
        };
        Ok(Some(match (method, segments) {
            ("POST", ["topics", topic]) => Self::Produce { topic: decode_name(topic)?, partition: None },
            ("POST", ["topics", topic, "partitions", partition]) => Self::Produce {
                topic: decode_name(topic)?,
                partition: Some(parse_partition_index(partition)?),
            },
            ("POST", ["v3", "clusters", cluster, "topics", topic, "records"]) => {
                Self::ProduceV3 { cluster: decode_name(cluster)?, topic: decode_name(topic)? }
            }
            ("POST", ["consumers", group]) => {
                Self::Consumers { group: decode_name(group)?, call: ConsumerRoute::Create }
            }
            (_, ["consumers", group, rest @ ..]) => {
                let Some(call) = ConsumerRoute::find_instance(method, group, rest)? else { return Ok(None) };
                Self::Consumers { group: decode_name(group)?, call }
            }
            ("GET" | "HEAD", []) => Self::Root,
            ("GET" | "HEAD", ["topics", topic, "events"]) => Self::Events { topic: decode_name(topic)? },
            ("GET" | "HEAD", _) => return Ok(MetadataRoute::find(segments)?.map(Self::Metadata)),
            _ => return Ok(None),
        }))
    }
}

impl MetadataRoute {
    fn find(segments: &[&str]) -> Result<Option<Self>, RestApiError> {
        Ok(Some(match segments {
            ["topics"] => Self::Topics,
            ["topics", topic] => Self::Topic { topic: decode_name(topic)? },
            ["topics", topic, "partitions"] => Self::Partitions { topic: decode_name(topic)? },
            ["topics", topic, "partitions", partition] => {
                Self::Partition { topic: decode_name(topic)?, partition: parse_partition_index(partition)? }
            }
            ["topics", topic, "partitions", partition, "offsets"] => {
                Self::Offsets { topic: decode_name(topic)?, partition: parse_partition_index(partition)? }
            }
            ["brokers"] => Self::Brokers,
            ["v3", "clusters"] => Self::Clusters,
            ["v3", "clusters", cluster] => Self::Cluster { cluster: decode_name(cluster)? },
            _ => return Ok(None),
        }))
    }
}

impl ConsumerRoute {
    /// Finds the route of an instance from the path segments after `/consumers/GROUP`.
    /// [`created_json`](crate::instances::created_json) builds the paths that have an incarnation.
    fn find_instance(method: &str, group: &str, segments: &[&str]) -> Result<Option<Self>, RestApiError> {
        let mut incarnation = None;
        let mut segments = segments;
        if let ["incarnations", id, "consumers", repeated_group, rest @ ..] = segments
            && *repeated_group == group
            && let Some(id) = InstanceIncarnation::parse(id)
        {
            incarnation = Some(id);
            segments = rest;
        }
        let ["instances", name, rest @ ..] = segments else { return Ok(None) };
        let Some(action) = InstanceAction::find(method, rest) else { return Ok(None) };
        Ok(Some(Self::Instance { name: decode_name(name)?, incarnation, action }))
    }
}

impl InstanceAction {
    /// Finds the operation on a consumer instance for a method and the path segments after the instance name,
    /// or `None` if there is none. HEAD is not supported, because a poll without a response body would skip
    /// records.
    fn find(method: &str, segments: &[&str]) -> Option<Self> {
        Some(match (method, segments) {
            ("DELETE", []) => Self::Delete,
            ("POST", ["offsets"]) => Self::Commit,
            ("GET", ["offsets"]) => Self::Committed,
            ("POST", ["subscription"]) => Self::Subscribe,
            ("GET", ["subscription"]) => Self::Subscription,
            ("DELETE", ["subscription"]) => Self::Unsubscribe,
            ("POST", ["assignments"]) => Self::Assign,
            ("GET", ["assignments"]) => Self::Assignment,
            ("POST", ["positions"]) => Self::Seek,
            ("POST", ["positions", "beginning"]) => Self::SeekToBeginning,
            ("POST", ["positions", "end"]) => Self::SeekToEnd,
            ("GET", ["records"]) => Self::Records,
            _ => return None,
        })
    }
}

fn decode_name(segment: &str) -> Result<String, RestApiError> {
    let decoded = percent_decode_str(segment).decode_utf8().map_err(|_| {
        RestApiError::new(
            RestErrorCode::BadRequest,
            format!("'{}' in the path must be percent-encoded UTF-8.", shortened(segment)),
        )
    })?;
    Ok(decoded.into_owned())
}

fn parse_partition_index(segment: &str) -> Result<i32, RestApiError> {
    segment.parse().ok().filter(|index| *index >= 0).ok_or_else(|| {
        let message =
            format!("There is no partition '{}': partitions are numbered from 0.", shortened(segment));
        RestApiError::new(RestErrorCode::PartitionNotFound, message)
    })
}
