//! Changes that would disturb other clients. A tool makes them after those clients have stopped and the cluster
//! is healthy.

use super::cluster::{SAFE_DOWNGRADE, UPGRADE, feature};
use super::configs::{self, DELETE, SET};
use super::{OK, Tool, bulk};
use highwater_core::metadata::resource_type::{BROKER, GROUP};
use highwater_protocol::ErrorCode::InvalidReplicationFactor;
use highwater_protocol::messages as wire;
use std::time::Duration;

const DRAINED: &str = "highwater.broker.drained";

/// The longest time in which a healthy quorum must commit a change: a few round trips and flushes. A follower
/// that receives a record only when its parked fetch times out would need up to 300 ms.
const COMMIT_MAX: Duration = Duration::from_millis(150);

/// Checks the commit latency, disables and re-enables a feature, sometimes does bulk work, and drains a broker.
pub async fn run(mut tool: Tool) -> Option<()> {
    tool.broker = tool.client.rng.within(1, tool.nodes() as u64) as i32;
    time_changes(&mut tool).await?;
    change_feature(&mut tool).await?;
    match tool.client.rng.below(4) {
        0 => bulk::large_transaction(&mut tool).await?,
        1 if tool.nodes() > 1 => bulk::throttled_move(&mut tool).await?,
        _ => {}
    }
    drain(&mut tool).await
}

/// O64: checks that the quorum commits a change promptly. Only the faster of two changes counts, because an
/// election may delay the other.
async fn time_changes(tool: &mut Tool) -> Option<()> {
    let name = tool.name.clone();
    let mut fastest = Duration::MAX;
    for change in
        [(SET, "share.delivery.count.limit", Some("3")), (DELETE, "share.delivery.count.limit", None)]
    {
        let sent = tool.client.world.now();
        configs::change(tool, (GROUP, &name), &[change]).await?;
        fastest = fastest.min(tool.client.world.now().since(sent));
    }
    if fastest > COMMIT_MAX {
        let what = format_args!("a healthy cluster takes {fastest:?} to change a setting");
        tool.client.world.history().complain("O64", what);
    }
    Some(())
}

async fn change_feature(tool: &mut Tool) -> Option<()> {
    const FEATURE: &str = "streams.version";
    for (update, validate_only, level) in [
        (feature(FEATURE, 0, SAFE_DOWNGRADE), true, 1),
        (feature(FEATURE, 0, SAFE_DOWNGRADE), false, 0),
        (feature(FEATURE, 1, UPGRADE), false, 1),
    ] {
        let request =
            wire::UpdateFeaturesRequest { timeout_ms: 2000, feature_updates: vec![update], validate_only };
        // Version 0 has no dry runs.
        let answer = tool.ask_in(&request, validate_only.into(), i16::MAX).await?;
        tool.expect_codes("a new level", [answer.error_code], &[OK])?;
        let request = wire::ApiVersionsRequest {
            client_software_name: "tool".into(),
            client_software_version: "1".into(),
        };
        let features = tool.ask_in(&request, 3, i16::MAX).await?.finalized_features;
        let found =
            features.iter().find(|found| found.name == FEATURE).map_or(0, |found| found.max_version_level);
        tool.expect("the level of a feature", found, level)?;
    }
    Some(())
}

/// Drains a broker, then checks that it leads no partition that another replica could lead and receives no new
/// replicas.
async fn drain(tool: &mut Tool) -> Option<()> {
    let (drained, name) = (tool.broker, tool.broker.to_string());
    configs::change(tool, (BROKER, &name), &[(SET, DRAINED, Some("true"))]).await?;
    // A preferred leader election must not return any leadership to the drained broker.
    let election = wire::ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms: 2000 };
    tool.ask(&election).await?;
    let request =
        wire::MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    for topic in tool.ask_in(&request, 1, i16::MAX).await?.topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader_id == drained) {
            tool.expect(
                &format!("the ISR of a drained leader of {:?}", topic.name),
                &partition.isr_nodes[..],
                [drained],
            )?;
        }
    }
    let everywhere = wire::CreatableTopic {
        name: tool.name.clone(),
        num_partitions: 1,
        replication_factor: tool.nodes() as i16,
        ..Default::default()
    };
    let answer =
        tool.ask(&wire::CreateTopicsRequest { topics: vec![everywhere], ..Default::default() }).await?;
    tool.expect_codes(
        "a topic on all brokers",
        answer.topics.iter().map(|of| of.error_code),
        &[InvalidReplicationFactor],
    )?;
    configs::change(tool, (BROKER, &name), &[(DELETE, DRAINED, None)]).await
}
