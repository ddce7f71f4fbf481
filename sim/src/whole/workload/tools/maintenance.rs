//! Changes that would disturb other clients. A tool makes them after those clients have stopped and the cluster
//! is healthy.

use super::cluster::{SAFE_DOWNGRADE, UPGRADE, feature_update};
use super::configs::{self, DELETE, SET};
use super::logins::{self, LISTENER_JAAS};
use super::{AdminTool, OK, bulk};
use crate::whole::workload::acl_clients::is_enabled_on_nodes;
use highwater_core::metadata::resource_type::{BROKER, GROUP};
use highwater_protocol::messages as wire;
use std::time::Duration;

const DRAINED: &str = "highwater.broker.drained";

/// The longest time in which a healthy quorum must commit a change: a few round trips and flushes. A follower
/// that receives a record only when its parked fetch times out would need up to 300 ms.
const COMMIT_LATENCY_MAX: Duration = Duration::from_millis(150);

/// Makes the admin changes that need an idle, healthy cluster: checks the quorum's commit latency, disables and
/// re-enables a feature, sometimes runs a large transaction or a throttled reassignment, drains a broker, and
/// replaces its users. Returns `None` at the first step that fails.
pub async fn run(mut tool: AdminTool) -> Option<()> {
    tool.broker = tool.client.rng.within(1, tool.node_count() as u64) as i32;
    check_commit_latency(&mut tool).await?;
    change_feature(&mut tool).await?;
    match tool.client.rng.below(4) {
        0 => bulk::large_transaction(&mut tool).await?,
        1 if tool.node_count() > 1 => bulk::throttled_reassignment(&mut tool).await?,
        _ => {}
    }
    drain(&mut tool).await?;
    if is_enabled_on_nodes(&tool.client.world, LISTENER_JAAS)? {
        logins::replace_plain_users(&mut tool).await?;
    }
    Some(())
}

/// Checks that a healthy quorum commits a config change within `COMMIT_LATENCY_MAX` (O64). Only the faster of
/// two changes counts, because an election may delay the other.
async fn check_commit_latency(tool: &mut AdminTool) -> Option<()> {
    let name = tool.name.clone();
    let mut fastest = Duration::MAX;
    for change in
        [(SET, "share.delivery.count.limit", Some("3")), (DELETE, "share.delivery.count.limit", None)]
    {
        let sent_at = tool.client.world.now();
        configs::alter(tool, (GROUP, &name), &[change]).await?;
        fastest = fastest.min(tool.client.world.now().since(sent_at));
    }
    if fastest > COMMIT_LATENCY_MAX {
        let message = format_args!("a healthy cluster takes {fastest:?} to change a setting");
        tool.client.world.history().report_violation("O64", message);
    }
    Some(())
}

async fn change_feature(tool: &mut AdminTool) -> Option<()> {
    const FEATURE: &str = "streams.version";
    for (update, validate_only, level) in [
        (feature_update(FEATURE, 0, SAFE_DOWNGRADE), true, 1),
        (feature_update(FEATURE, 0, SAFE_DOWNGRADE), false, 0),
        (feature_update(FEATURE, 1, UPGRADE), false, 1),
    ] {
        let request =
            wire::UpdateFeaturesRequest { timeout_ms: 2000, feature_updates: vec![update], validate_only };
        // Version 0 has no dry runs.
        let response = tool.send_in_versions(&request, validate_only.into(), i16::MAX).await?;
        tool.expect_codes("a new level", [response.error_code], &[OK])?;
        let request = wire::ApiVersionsRequest {
            client_software_name: "tool".into(),
            client_software_version: "1".into(),
        };
        let features = tool.send_in_versions(&request, 3, i16::MAX).await?.finalized_features;
        let actual = features
            .iter()
            .find(|actual| actual.name == FEATURE)
            .map_or(0, |actual| actual.max_version_level);
        tool.expect("the level of a feature", actual, level)?;
    }
    Some(())
}

/// Checks the draining of a broker, which moves leaderships away from it for maintenance. Sets
/// `highwater.broker.drained` on `tool.broker`, checks that this broker leads no partition with another in-sync
/// replica but still counts for new topics, and then removes the setting.
async fn drain(tool: &mut AdminTool) -> Option<()> {
    let (drained, name) = (tool.broker, tool.broker.to_string());
    configs::alter(tool, (BROKER, &name), &[(SET, DRAINED, Some("true"))]).await?;
    // A preferred leader election must not return any leadership to the drained broker.
    let election = wire::ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms: 2000 };
    tool.send(&election).await?;
    let request =
        wire::MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    for topic in tool.send_in_versions(&request, 1, i16::MAX).await?.topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader_id == drained) {
            tool.expect(
                &format!("the ISR of a drained leader of {:?}", topic.name),
                &partition.isr_nodes[..],
                [drained],
            )?;
        }
    }
    let topic_on_all_brokers = wire::CreatableTopic {
        name: tool.name.clone(),
        num_partitions: 1,
        replication_factor: tool.node_count() as i16,
        ..Default::default()
    };
    let response = tool
        .send(&wire::CreateTopicsRequest {
            topics: vec![topic_on_all_brokers],
            validate_only: true,
            ..Default::default()
        })
        .await?;
    tool.expect_codes("a topic on all brokers", response.topics.iter().map(|entry| entry.error_code), &[OK])?;
    configs::alter(tool, (BROKER, &name), &[(DELETE, DRAINED, None)]).await
}
