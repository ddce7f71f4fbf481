//! What a broker answers before the controller has let it in.
//!
//! Its metadata may be as old as its disk: they name no brokers, old leaders, or not a topic that exists. Clients believe such answers,
//! and librdkafka then forgets all its addresses (librdkafka#5301). So the broker closes their connections, and they ask another
//! broker or come again, as with a Kafka broker whose port is not open yet. Only what tells an operator why it waits is answered.

use crate::forward;
use highwater_core::ids::BrokerId;
use highwater_protocol::{ApiKey, RequestBody};

/// How our commands and our client library name themselves in ApiVersions.
const OWN_SOFTWARE: &str = "highwater";

/// Whether a broker that is not let in yet answers this request.
pub(super) fn is_answered(key: ApiKey, request: &RequestBody) -> bool {
    match request {
        // Other clients must not take the broker for ready, and fail the requests that they then send. Old ones tell no name.
        RequestBody::ApiVersions(request) => {
            request.client_software_name.is_empty() || request.client_software_name.starts_with(OWN_SOFTWARE)
        }
        // Whoever asks for the age knows that the answer may be old.
        RequestBody::Metadata(request) => request.include_age,
        RequestBody::DescribeCluster(request) => request.include_fenced_brokers,
        RequestBody::SaslHandshake(_)
        | RequestBody::SaslAuthenticate(_)
        | RequestBody::DescribeLogDirs(_) => true,
        // The active controller answers these, and its metadata are current.
        _ => forward::is_for_controller(key),
    }
}

/// Why the connection is closed, for the log.
pub(super) fn reason(active_controller: Option<BrokerId>) -> String {
    let why = match active_controller {
        Some(controller) => format!("controller {controller} has not let it in yet"),
        None => "no active controller is known".to_owned(),
    };
    format!("this broker is starting and serves no clients yet: {why}")
}
