//! An operator who raises the metadata level, and checks at each level that the controller rejects exactly the
//! requests that need a higher one (O95).
//!
//! At a sufficient level each request is a dry run or fails for another reason, so the cluster stays empty.

use super::cluster::{UPGRADE, feature_update};
use super::configs::{SET, incremental_resource};
use super::healthy_cluster::send_until_decided;
use super::topics::{TIMEOUT_MS, new_topic, topic_with_config};
use super::{OK, TOKEN_SECRET, UNKNOWN_TOPIC, acls, tokens, users};
use crate::whole::client::{RequestTarget, SimClient};
use crate::whole::workload::acl_clients::{AUTHORIZER, is_enabled_on_nodes};
use highwater_client::Login;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::metadata::resource_type::{BROKER, CLIENT_METRICS};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_NEWEST};
use highwater_core::security::scram::Hash;
use highwater_core::security::{PatternType, Permission};
use highwater_protocol::ErrorCode::{
    self, BrokerIdNotRegistered, InvalidConfig, InvalidPrincipalType, InvalidRequest, InvalidUpdateVersion,
    ResourceNotFound, TopicDeletionDisabled, UnsupportedVersion,
};
use highwater_protocol::{ApiKey, Request, messages as wire};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The oldest metadata level that this release supports.
pub const OLDEST_LEVEL: i16 = 1;

/// The levels that introduced features. They are repeated here so that a change of the product's constants fails.
const CLIENT_METRICS_LEVEL: i16 = 2;
const SECURITY_LEVEL: i16 = 3;
const SCHEMAS_LEVEL: i16 = 4;
const TIERING_LEVEL: i16 = 5;

/// Checks the requests at the cluster's current level, which is the oldest, and then at each level up to `target`.
pub async fn raise_stepwise(mut client: SimClient, target: i16) -> Option<()> {
    for level in OLDEST_LEVEL..=target {
        set_level(&mut client, level, OK).await?;
        check_settings(&mut client, level).await?;
        check_topics(&mut client, level).await?;
        check_security(&mut client, level).await?;
    }
    Some(())
}

/// Checks that the cluster cannot leave `level` while `broker`, which knows no higher one, is registered. Then
/// unregisters that broker.
pub async fn remove_older_broker(mut client: SimClient, broker: i32, level: i16) -> Option<()> {
    set_level(&mut client, level + 1, InvalidUpdateVersion).await?;
    let request = wire::UnregisterBrokerRequest { broker_id: broker };
    let (code, _) =
        send_until_decided(&mut client, RequestTarget::Controller, &request, |response| response.error_code)
            .await?;
    // The second execution of a repeated request finds no such broker.
    if ![OK, BrokerIdNotRegistered].contains(&code) {
        client
            .world
            .history()
            .report_violation("O63", format_args!("unregistering broker {broker} gets {code}"));
        return None;
    }
    Some(())
}

/// Raises the level to the newest once `is_due` is set or the faults have ended.
pub async fn complete_upgrade(mut client: SimClient, is_due: Arc<AtomicBool>) {
    while !is_due.load(Relaxed) && !client.world.have_faults_ended() && !client.world.is_stopping() {
        client.sleep_between(20, 50).await;
    }
    if set_level(&mut client, FORMAT_NEWEST, OK).await.is_some() {
        client.world.record_key_event("the metadata have the newest level");
    }
}

/// Checks that a cluster with `delete.topic.enable=false` rejects a deletion for that reason (O63).
pub async fn check_deletion_disabled(mut client: SimClient) -> Option<()> {
    let topics = vec![wire::DeleteTopicState { name: Some(UNKNOWN_TOPIC.into()), ..Default::default() }];
    let request = wire::DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    // An unknown topic is a retriable error, which would hide the wrong response until the caller's timeout.
    let code_of = |response: &wire::DeleteTopicsResponse| match response.responses[0].error_code {
        ErrorCode::UnknownTopicOrPartition => OK,
        code => code,
    };
    let (code, _) = send_until_decided(&mut client, RequestTarget::Controller, &request, code_of).await?;
    if code != TopicDeletionDisabled {
        client.world.history().report_violation("O63", "the controller ignores delete.topic.enable=false");
        return None;
    }
    Some(())
}

async fn expect_code<R: Request<Response: Send> + Sync + std::fmt::Debug>(
    client: &mut SimClient,
    request: &R,
    code_of: fn(&R::Response) -> ErrorCode,
    expected: ErrorCode,
) -> Option<()> {
    let (code, _) = send_until_decided(client, RequestTarget::Controller, request, code_of).await?;
    if code != expected {
        let description =
            format_args!("at the current metadata level, {request:?} gets {code}, and not {expected}");
        client.world.history().report_violation("O95", description);
        return None;
    }
    Some(())
}

async fn set_level(client: &mut SimClient, level: i16, expected: ErrorCode) -> Option<()> {
    client.record(format_args!("requests level {level}"));
    let feature_updates = vec![feature_update(FORMAT_FEATURE, level, UPGRADE)];
    let request =
        wire::UpdateFeaturesRequest { timeout_ms: TIMEOUT_MS, feature_updates, validate_only: false };
    expect_code(client, &request, |response| response.error_code, expected).await
}

async fn check_settings(client: &mut SimClient, level: i16) -> Option<()> {
    for (resource, name, needed, rejection) in [
        ((CLIENT_METRICS, "subscription"), "interval.ms", CLIENT_METRICS_LEVEL, UnsupportedVersion),
        ((BROKER, ""), "highwater.tiering.block.bytes", TIERING_LEVEL, InvalidConfig),
        ((BROKER, "1"), "log.remote.copy.lag.ms", TIERING_LEVEL, InvalidConfig),
        ((BROKER, ""), "log.index.interval.bytes", OLDEST_LEVEL, InvalidConfig),
    ] {
        let resources = vec![incremental_resource(resource, &[(SET, name, Some("1000"))])];
        let request = wire::IncrementalAlterConfigsRequest { resources, validate_only: true };
        let expected = if level < needed { rejection } else { OK };
        expect_code(client, &request, |response| response.responses[0].error_code, expected).await?;
    }
    Some(())
}

async fn check_topics(client: &mut SimClient, level: i16) -> Option<()> {
    // Version 0 has no dry runs.
    client.set_version_range(ApiKey::CreateTopics, 1, i16::MAX);
    let with_setting = |name, value| topic_with_config("preview".to_owned(), name, Some(value));
    let tiering_code = if level < TIERING_LEVEL { InvalidConfig } else { OK };
    for (topic, expected) in [
        (new_topic(SCHEMAS_TOPIC.to_owned(), 1, 1), if level < SCHEMAS_LEVEL { OK } else { InvalidRequest }),
        (with_setting("remote.log.delete.on.disable", "true"), tiering_code),
        (with_setting("remote.copy.lag.ms", "1000"), tiering_code),
        (with_setting("remote.log.copy.disable", "false"), OK),
    ] {
        let topics = vec![wire::CreatableTopic { replication_factor: 1, ..topic }];
        let request = wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: true };
        expect_code(client, &request, |response| response.topics[0].error_code, expected).await?;
    }
    Some(())
}

async fn check_security(client: &mut SimClient, level: i16) -> Option<()> {
    let if_supported = |code| if level < SECURITY_LEVEL { UnsupportedVersion } else { code };
    let removal = users::removal("nobody", Hash::Sha256);
    expect_code(client, &removal, |response| response.results[0].error_code, if_supported(ResourceNotFound))
        .await?;
    if is_enabled_on_nodes(&client.world, AUTHORIZER)? {
        let creations = vec![acls::acl_creation("", PatternType::Literal, "*", Permission::Allow)];
        let request = wire::CreateAclsRequest { creations };
        expect_code(
            client,
            &request,
            |response| response.results[0].error_code,
            if_supported(InvalidRequest),
        )
        .await?;
    }
    if is_enabled_on_nodes(&client.world, TOKEN_SECRET)? {
        let login = Login::Plain("ada".into(), users::PASSWORD.into());
        let mut ada = SimClient::new(&client.world, client.rng.fork(), "ada").with_login(login);
        let request = tokens::creation(None, "Group");
        expect_code(&mut ada, &request, |response| response.error_code, if_supported(InvalidPrincipalType))
            .await?;
    }
    Some(())
}
