//! Admin requests that an operator retries until the cluster decides on them. The caller limits the time.

use super::configs::{SET, incremental_resource};
use super::topics::{TIMEOUT_MS, new_topic};
use crate::whole::client::{RequestTarget, SimClient};
use highwater_core::config::ConfigMap;
use highwater_core::metadata::resource_type::{BROKER, TOPIC};
use highwater_protocol::{ApiKey, ErrorCode, Request, messages as wire};

/// The settings of a topic as a response reports them.
pub type ReportedSettings = ConfigMap;

/// Sends `request` until a response arrives whose error code, as `code_of` extracts it, is not retriable. Returns
/// that code and the response, or `None` once an oracle has reported a violation.
pub(super) async fn send_until_decided<R: Request<Response: Send> + Sync>(
    client: &mut SimClient,
    target: RequestTarget<'_>,
    request: &R,
    code_of: fn(&R::Response) -> ErrorCode,
) -> Option<(ErrorCode, R::Response)> {
    while client.world.history().violation.is_none() {
        let Some(response) = client.send(target, request).await else { continue };
        let code = code_of(&response);
        if !code.is_retriable() {
            client.record(format_args!("{}: {code}", R::KEY));
            return Some((code, response));
        }
        client.invalidate_routes();
        client.back_off().await;
    }
    None
}

/// Like [`send_until_decided`], but reports any error as a violation (O63).
async fn send_until_accepted<R: Request<Response: Send> + Sync>(
    client: &mut SimClient,
    target: RequestTarget<'_>,
    request: &R,
    code_of: fn(&R::Response) -> ErrorCode,
) -> Option<R::Response> {
    let (code, response) = send_until_decided(client, target, request, code_of).await?;
    if code.is_error() {
        client.world.history().report_violation("O63", format_args!("a valid {} gets {code}", R::KEY));
        return None;
    }
    Some(response)
}

/// Returns the settings of `topic` as `broker` describes them.
pub async fn describe_topic(mut client: SimClient, broker: i32, topic: &str) -> Option<ReportedSettings> {
    let resource = wire::DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.into(),
        configuration_keys: None,
    };
    let request = wire::DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let target = RequestTarget::Broker(broker);
    let mut response =
        send_until_accepted(&mut client, target, &request, |response| response.results[0].error_code).await?;
    Some(
        response
            .results
            .pop()?
            .configs
            .into_iter()
            .filter_map(|entry| Some((entry.name, entry.value?)))
            .collect(),
    )
}

/// Returns the settings that the controller reports for a new topic without overrides, in a dry run.
pub async fn preview_topic(mut client: SimClient) -> Option<ReportedSettings> {
    // Version 5 added the settings to the response.
    client.set_version_range(ApiKey::CreateTopics, 5, i16::MAX);
    let topics = vec![new_topic("preview".to_owned(), 1, 1)];
    let request = wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: true };
    let target = RequestTarget::Controller;
    let mut response =
        send_until_accepted(&mut client, target, &request, |response| response.topics[0].error_code).await?;
    let configs = response.topics.pop()?.configs.unwrap_or_default();
    Some(configs.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

/// Sets dynamic settings of `broker`, or with `None` the defaults of all brokers.
pub async fn configure_brokers(
    mut client: SimClient,
    broker: Option<i32>,
    entries: &[(&str, &str)],
) -> Option<()> {
    let name = broker.map(|id| id.to_string()).unwrap_or_default();
    let changes: Vec<_> = entries.iter().map(|(name, value)| (SET, *name, Some(*value))).collect();
    let resources = vec![incremental_resource((BROKER, &name), &changes)];
    let request = wire::IncrementalAlterConfigsRequest { resources, validate_only: false };
    let target = RequestTarget::Controller;
    send_until_accepted(&mut client, target, &request, |response| response.responses[0].error_code)
        .await
        .map(drop)
}
