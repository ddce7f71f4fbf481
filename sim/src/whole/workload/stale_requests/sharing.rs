//! Stale and invalid requests of share group members, and the limits that delay their deliveries. The group has
//! the name of its topic.

use super::auditor::{AuditResult, Auditor, OK, TRIES_MAX, expect, required};
use super::dead_letters::{DEAD_LETTER_TOPIC, DEAD_LETTERS_ENABLED};
use super::share_member::{
    ACCEPT, AuditedShareMember, Delivery, GAP, REJECT, RELEASE, RENEW, acknowledgement, deliveries, heartbeat,
};
use crate::whole::client::RequestTarget;
use crate::whole::workload::reading::LATEST;
use highwater_core::metadata::resource_type::{GROUP, TOPIC};
use highwater_core::share::ShareStats;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode::{
    FencedMemberEpoch, InvalidRecordState, InvalidRequest, InvalidShareSessionEpoch, ShareSessionNotFound,
};
use highwater_protocol::messages as wire;
use std::time::Duration;

pub(super) const FROM_EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

/// A lock duration that no check outlasts.
pub(super) const LONG_LOCK: (&str, &str) = ("share.record.lock.duration.ms", "30000");

/// The backoff before each redelivery in `check_retries_and_pause`.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A member changes its subscription twice, and an older heartbeat arrives afterwards.
pub(super) async fn check_stale_member_epoch(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let name = &*topic.name;
    let coordinator = RequestTarget::Coordinator(name);
    let mut epochs = vec![0];
    for topics in [&[name][..], &[name, "other"], &[name]] {
        let request = heartbeat(name, "member", epochs[epochs.len() - 1], topics);
        epochs.push(auditor.send("a new subscription", coordinator, &request, OK).await?.member_epoch);
    }
    let stale = heartbeat(name, "member", epochs[1], &["other"]);
    auditor.send("a heartbeat with an old epoch", coordinator, &stale, FencedMemberEpoch).await?;
    let repeated = heartbeat(name, "member", epochs[2], &[name]);
    let response = auditor.send("a heartbeat after a lost response", coordinator, &repeated, OK).await?;
    expect("the epoch after a rejected heartbeat", response.member_epoch, epochs[3])?;
    let nameless = heartbeat(" ", "member", 0, &[name]);
    auditor
        .send("a join without a group", RequestTarget::Coordinator(" "), &nameless, InvalidRequest)
        .await
        .map(drop)
}

/// A member repeats an acknowledgement, and sends malformed ones. None of them may finish a record.
pub(super) async fn check_invalid_acknowledgements(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(3).await?;
    let settings = [
        ("share.auto.offset.reset", "by_duration:P1D"),
        ("share.renew.acknowledge.enable", "false"),
        LONG_LOCK,
    ];
    auditor.configure((GROUP, &topic.name), &settings).await?;
    let mut member = AuditedShareMember::join(auditor, &topic.name, "member", &topic).await?;
    expect("the first deliveries", member.acquire(auditor).await?, vec![(0, 1), (1, 1), (2, 1)])?;

    let mut delayed = member.clone();
    member.acknowledge(auditor, "an acknowledgement of a gap", vec![acknowledgement(0, GAP)], OK).await?;
    let accept = || vec![acknowledgement(1, ACCEPT)];
    delayed.acknowledge(auditor, "a used session epoch", accept(), InvalidShareSessionEpoch).await?;
    delayed.session_epoch = 0;
    delayed
        .acknowledge(auditor, "an acknowledgement that opens a session", accept(), InvalidShareSessionEpoch)
        .await?;
    delayed.session_epoch = 0;
    delayed.member_id = "restarted".into();
    delayed
        .acknowledge(auditor, "an acknowledgement without a session", accept(), ShareSessionNotFound)
        .await?;

    let too_many_types =
        wire::AcknowledgementBatch { acknowledge_types: vec![ACCEPT; 2], ..acknowledgement(1, ACCEPT) };
    for (what, batches, expected) in [
        ("descending offsets", vec![acknowledgement(2, ACCEPT), acknowledgement(1, ACCEPT)], InvalidRequest),
        ("an offset twice", vec![acknowledgement(1, ACCEPT); 2], InvalidRequest),
        ("more types than offsets", vec![too_many_types], InvalidRequest),
        ("an unknown type", vec![acknowledgement(1, 9)], InvalidRequest),
        ("a renewal that the group forbids", vec![acknowledgement(1, RENEW)], InvalidRecordState),
        (
            "an offset beyond the log",
            vec![acknowledgement(1, ACCEPT), acknowledgement(3, ACCEPT)],
            InvalidRecordState,
        ),
    ] {
        member.acknowledge(auditor, what, batches, expected).await?;
    }
    let stats = member.stats(auditor).await?;
    expect("the acquired records", (stats.acquired, &stats.deliveries), (2, &SortedMap::from([(1, 2)])))?;
    check_totals(auditor, &topic.name, stats).await
}

/// Acquires a record of another topic, and checks the totals of `group`, which holds two older locks that `stats`
/// describes.
async fn check_totals(auditor: &mut Auditor, group: &str, stats: ShareStats) -> AuditResult {
    let topic = auditor.create_topic(&format!("{group}-other"), &[]).await?;
    auditor.write(&topic).await?;
    let mut member = AuditedShareMember::join(auditor, group, "other", &topic).await?;
    let fetched_at = auditor.client.world.now();
    member.acquire(auditor).await?;
    let other = member.stats(auditor).await?;
    let age_max = auditor.client.world.now().since(fetched_at);
    expect(
        "a lock's age is at most the time since the fetch",
        other.oldest_lock_age.map(|age| age <= age_max),
        Some(true),
    )?;
    let expected = ShareStats {
        acquired: 3,
        oldest_lock_age: stats.oldest_lock_age.max(other.oldest_lock_age),
        deliveries: SortedMap::from([(1, 3)]),
        ..ShareStats::default()
    };
    expect("the group's totals", stats.merge(&other), expected)
}

/// A released record is redelivered only after its backoff. A rejected record waits while its dead-letter topic
/// refuses it, and makes the circuit breaker pause the partition.
pub(super) async fn check_retries_and_pause(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(2).await?;
    let queue = auditor.create_topic(&format!("dlq.{}", topic.name), &[]).await?;
    let delay_ms = RETRY_DELAY.as_millis().to_string();
    let settings = [
        FROM_EARLIEST,
        LONG_LOCK,
        (DEAD_LETTER_TOPIC, &queue.name),
        ("highwater.deadletterqueue.rate.max", "1"),
        ("highwater.retry.delay.ms", &delay_ms),
        ("highwater.retry.delay.max.ms", &delay_ms),
    ];
    auditor.configure((GROUP, &topic.name), &settings).await?;
    let mut member = AuditedShareMember::join(auditor, &topic.name, "member", &topic).await?;
    expect("the first deliveries", member.acquire(auditor).await?, vec![(0, 1), (1, 1)])?;
    for delivery_count in [2, 3] {
        check_backoff(auditor, &mut member).await?;
        expect("a redelivery", member.acquire(auditor).await?, vec![(0, delivery_count)])?;
    }
    let failures = vec![acknowledgement(0, RELEASE), acknowledgement(1, REJECT)];
    member.acknowledge(auditor, "a release and a rejection", failures, OK).await?;
    let fetched = member.fetch(auditor, 2 * RETRY_DELAY.as_millis() as i32).await?;
    expect("the deliveries of a paused partition", deliveries(&fetched), Vec::new())?;
    let stats = member.stats(auditor).await?;
    expect("a partition's pause", stats.pause_remaining.map(|pause| pause.as_secs()), Some(59))?;
    let unfinished = ShareStats {
        dead_lettering: 1,
        deliveries: SortedMap::from([(1, 1), (3, 1)]),
        ..ShareStats::default()
    };
    expect("the unfinished records", &ShareStats { pause_remaining: None, ..stats }, &unfinished)?;
    expect("the persisted records", member.persisted_stats(auditor).await?, unfinished)?;
    auditor.expect_offset(&queue, LATEST, 0).await?;

    auditor.configure((TOPIC, &queue.name), &[DEAD_LETTERS_ENABLED]).await?;
    member.await_dead_letters(auditor).await?;
    auditor.expect_offset(&queue, LATEST, 1).await
}

/// Releases the record at offset 0, and checks that it backs off for `RETRY_DELAY`.
async fn check_backoff(auditor: &mut Auditor, member: &mut AuditedShareMember) -> AuditResult {
    let released_at = auditor.client.world.now();
    member.acknowledge(auditor, "a release", vec![acknowledgement(0, RELEASE)], OK).await?;
    let stats = member.stats(auditor).await?;
    let fetched = member.fetch(auditor, 0).await?;
    let remaining = RETRY_DELAY.checked_sub(auditor.client.world.now().since(released_at));
    // The wire format rounds down to milliseconds.
    let retry_min =
        required("a response within the backoff", remaining)?.saturating_sub(Duration::from_millis(1));
    expect("the deliveries during a backoff", deliveries(&fetched), Vec::new())?;
    expect("the acquired and the waiting records", (stats.acquired, stats.backing_off), (1, 1))?;
    let is_retry_due_on_time =
        stats.next_retry.is_some_and(|retry| (retry_min..=RETRY_DELAY).contains(&retry));
    expect(&format!("a retry in {:?} is on time", stats.next_retry), is_retry_due_on_time, true)
}

/// A quota admits one batch that exceeds it, and then withholds the records that a fetch has acquired. That attempt
/// must not count as a delivery.
pub(super) async fn check_throttled_fetch(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(1).await?;
    auditor.configure((GROUP, &topic.name), &[FROM_EARLIEST, LONG_LOCK]).await?;
    let other_group = format!("{}-other", topic.name);
    auditor.configure((GROUP, &other_group), &[FROM_EARLIEST, LONG_LOCK]).await?;
    let mut other = AuditedShareMember::join(auditor, &other_group, "member", &topic).await?;
    let mut member = AuditedShareMember::join(auditor, &topic.name, "member", &topic).await?;
    set_fetch_quota(auditor, Some(1.0)).await?;
    let result = async {
        expect(
            "the delivery of an oversized batch",
            fetch_until_throttled(auditor, &mut other).await?,
            vec![(0, 1)],
        )?;
        expect(
            "the deliveries beyond a quota",
            fetch_until_throttled(auditor, &mut member).await?,
            Vec::new(),
        )
    }
    .await;
    set_fetch_quota(auditor, None).await?;
    result?;
    // The broker ends the session of a muted connection only when a new session replaces it.
    other.fetch(auditor, 0).await?;
    expect("the first delivery after a throttled fetch", member.acquire(auditor).await?, vec![(0, 1)])
}

/// Returns the deliveries of the first throttled response. No earlier response may have any.
async fn fetch_until_throttled(
    auditor: &mut Auditor,
    member: &mut AuditedShareMember,
) -> AuditResult<Vec<Delivery>> {
    for _ in 0..TRIES_MAX {
        let response = member.fetch(auditor, 50).await?;
        if response.throttle_time_ms > 0 {
            // The throttled connection is muted, so the member opens its session again on a new one.
            auditor.client.disconnect();
            member.session_epoch = 0;
            return Ok(deliveries(&response));
        }
        expect("the deliveries without a throttle", deliveries(&response), Vec::new())?;
        auditor.client.sleep_between(10, 10).await;
    }
    required("a throttled fetch", None)
}

/// Sets the auditor's own fetch quota in bytes per second, or removes it.
async fn set_fetch_quota(auditor: &mut Auditor, byte_rate: Option<f64>) -> AuditResult {
    let entity_name = Some(auditor.client.name.clone());
    let entity = vec![wire::EntityData { entity_type: "client-id".into(), entity_name }];
    let value = byte_rate.unwrap_or_default();
    let ops = vec![wire::OpData { key: "consumer_byte_rate".into(), value, remove: byte_rate.is_none() }];
    let entries = vec![wire::AlterClientQuotasRequestEntryData { entity, ops }];
    let request = wire::AlterClientQuotasRequest { entries, validate_only: false };
    auditor.send("a quota", RequestTarget::Controller, &request, OK).await?;
    auditor.await_metadata().await;
    Ok(())
}
