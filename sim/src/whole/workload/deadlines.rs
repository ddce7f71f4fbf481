//! Clients that die, stall or stay silent, and checks of the deadlines at which a broker stops waiting for them
//! (O32, O47, O64).
//!
//! The audits compare the timing that a client observes with the settings, so they also verify that each
//! setting reaches its state machine.

use super::consumer::Consumer;
use super::producer::Producer;
use super::reading::{LATEST, list_offset};
use super::share_group::{GROUP_RESOURCE, describe_selected_offsets};
use super::stepwise_member::StepwiseShareMember;
use super::{RunningWorkload, admin, failing_clients, writing};
use crate::shared::check::sharing::LeaderTerm;
use crate::shared::rng::Rng;
use crate::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use crate::whole::client_host::ClientHost;
use bytes::Bytes;
use highwater_core::share::AcknowledgementKind;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::{ErrorCode, messages as wire};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The node settings for the deadline checks: an idle timeout short enough for a silent connection to be closed
/// within a run.
pub const CONFIG: [(&str, &str); 1] = [("connections.max.idle.ms", "4000")];
const IDLE_MS_MAX: u128 = 4000;

/// The delay that the network and timers may add to a deadline, in milliseconds.
const SLACK_MS: u128 = 150;

const GROUP: &str = "group-deadlines";
const LOCK_MS: u128 = 1200;
const TRIES_MAX: usize = 100;

/// The number of attempts at the audit of a lock. One attempt may fail in a healthy cluster, for example if a
/// preferred leader takes over.
const LOCK_ATTEMPTS_MAX: usize = 5;

/// Starts a producer and a consumer that die, a consumer that stalls, and a client that connects but sends
/// nothing.
pub fn start(world: &Arc<SimWorld>, clients: &ClientHost, rng: &mut Rng, workload: &mut RunningWorkload) {
    let Some(topic) = workload.topics.first() else { return };
    let mut client = |name: &str| SimClient::new(world, rng.fork(), name);
    let producer = Producer::new(client("dying"), topic.clone(), true).with_pace(Duration::from_millis(40));
    let [dying, slow] =
        ["dying-reader", "slow-reader"].map(|name| Consumer::new(client(name), topic.clone(), true));
    workload.tasks.push(clients.spawn(stay_silent(client("silent"))));
    workload.tasks.push(clients.spawn(failing_clients::run_until_death(
        world.clone(),
        rng.fork(),
        producer.run(),
    )));
    workload.tasks.push(clients.spawn(failing_clients::run_until_death(
        world.clone(),
        rng.fork(),
        dying.run(),
    )));
    workload.tasks.push(clients.spawn(failing_clients::run_with_stalls(
        world.clone(),
        rng.fork(),
        slow.run(),
    )));
}

fn check_duration(
    client: &SimClient,
    oracle: &'static str,
    event: &str,
    elapsed: Duration,
    expected_ms: RangeInclusive<u128>,
) {
    if !expected_ms.contains(&elapsed.as_millis()) {
        client
            .world
            .history()
            .report_violation(oracle, format_args!("{event} after {elapsed:?}, expected {expected_ms:?} ms"));
    }
}

/// Opens a connection, sends nothing, and checks that the broker closes it within twice
/// `connections.max.idle.ms` (O64). Faults may close it earlier. The wait restarts while any node is paused.
async fn stay_silent(mut client: SimClient) {
    let Some(connection) = client.connection(RequestTarget::Any).await else { return };
    let mut undisturbed_since = client.world.now();
    while !connection.is_closed() && !client.world.is_stopping() {
        if client.world.history().suspended_nodes > 0 {
            undisturbed_since = client.world.now();
        }
        let open_for = client.world.now().since(undisturbed_since);
        check_duration(&client, "O64", "a silent connection is still open", open_for, 0..=2 * IDLE_MS_MAX);
        client.sleep_between(50, 50).await;
    }
}

/// Checks that a fetch that finds no records waits for its `max_wait_ms` (O64). All producers must have
/// stopped.
pub async fn audit_fetch(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    let end = list_offset(&mut client, &topic, 0, LATEST).await?.offset;
    let partition =
        wire::FetchPartition { fetch_offset: end, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics =
        vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![partition] }];
    let wait_ms = client.rng.within(100, 400);
    let request =
        wire::FetchRequest { max_wait_ms: wait_ms as i32, min_bytes: 1 << 19, topics, ..Default::default() };
    let sent_at = client.world.now();
    let response = client.send(RequestTarget::Leader(topic.key(0)), &request).await?;
    client.check_success(response.responses.first()?.partitions.first()?.error_code)?;
    let (elapsed, wait_ms) = (client.world.now().since(sent_at), u128::from(wait_ms));
    check_duration(&client, "O64", "an empty fetch returned", elapsed, wait_ms..=wait_ms + SLACK_MS);
    Some(())
}

/// Checks that partition 0 of `topic` has expired all its producers (O64). The caller ensures that they have
/// been dead for longer than `producer.id.expiration.ms`.
pub async fn audit_producers(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    let topics = vec![wire::DescribeProducersRequestTopicRequest {
        name: topic.name.clone(),
        partition_indexes: vec![0],
    }];
    let response =
        client.send(RequestTarget::Leader(topic.key(0)), &wire::DescribeProducersRequest { topics }).await?;
    let producer = response.topics.first()?.partitions.first()?.active_producers.first()?;
    let description =
        format_args!("{} 0 remembers a producer that has been dead for days: {producer:?}", topic.name);
    client.world.history().report_violation("O64", description);
    Some(())
}

/// Checks that another share group member acquires a record when a silent member's lock expires, and no earlier
/// (O32). Also checks that the group's lag is exact (O47). The cluster must be healthy, so it is a violation if
/// every attempt fails before these checks are complete (L8).
pub async fn audit_lock(operator: SimClient, members: [SimClient; 2], topic: TopicInfo) {
    let [silent_member, next_member] =
        members.map(|client| StepwiseShareMember::new(client, GROUP, topic.clone()));
    let mut audit = LockAudit { operator, silent_member, next_member, topic };
    let mut failed_steps = Vec::new();
    while failed_steps.len() < LOCK_ATTEMPTS_MAX && !audit.operator.world.is_stopping() {
        match audit.attempt(format!("locked-{}", failed_steps.len())).await {
            Ok(()) => return,
            Err(step) => {
                audit.operator.record(format_args!("the audit of a lock fails to {step}"));
                failed_steps.push(step);
            }
        }
        audit.operator.sleep_between(500, 500).await;
    }
    let description = format_args!("every attempt to audit a lock of {GROUP} fails, to {failed_steps:?}");
    audit.operator.world.history().report_violation("L8", description);
}

/// The step at which an attempt to audit a lock has failed, as a verb phrase.
type FailedStep = &'static str;

/// The clients that audit a record lock in partition 0 of `topic`.
struct LockAudit {
    operator: SimClient,
    /// The member that acquires the record, and then lets its lock expire.
    silent_member: StepwiseShareMember,
    /// The member that must acquire the record when the lock expires.
    next_member: StepwiseShareMember,
    topic: TopicInfo,
}

impl LockAudit {
    /// Runs the entire audit once, with a new record that has `value`.
    async fn attempt(&mut self, value: String) -> Result<(), FailedStep> {
        let end = self.skip_existing_records().await?;
        let leader_term = self.leader_term();
        self.join_and_configure().await?;
        self.operator.world.history().record_send(&self.topic, &value);
        let value = Bytes::from(value);
        let offset =
            writing::write(&mut self.operator, &self.topic, 0, &value).await.ok_or("write a record")?;
        check_start_offset_and_lag(&mut self.operator, &self.topic, Some((end, offset + 1 - end)))
            .await
            .ok_or("describe the group's offsets")?;

        let locked_at = self.lock(offset).await?;
        let confirmed_after = self.operator.world.now().since(locked_at).as_millis();
        let acquired = self.next_member.fetch(2 * LOCK_MS as i32).await.ok_or("fetch as the next member")?;
        if self.leader_term() != leader_term {
            return Err("finish under one leader");
        }
        let elapsed = self.operator.world.now().since(locked_at);
        let expected_ms = LOCK_MS..=LOCK_MS + confirmed_after + SLACK_MS;
        check_duration(&self.operator, "O32", "a lock expired", elapsed, expected_ms);
        check_redelivery(&self.operator, &acquired, offset, &value);

        self.silent_member.leave().await.ok_or("leave as the silent member")?;
        self.next_member.leave().await.ok_or("leave as the next member")?;
        delete_offsets(&mut self.operator, &self.topic).await.ok_or("delete the group's offsets")
    }

    fn leader_term(&self) -> Option<LeaderTerm> {
        self.operator.world.history().leader_terms.get(&self.topic.key(0)).copied()
    }

    /// Moves the group's start offset to the end of the partition, and returns that offset.
    async fn skip_existing_records(&mut self) -> Result<i64, FailedStep> {
        let listed = list_offset(&mut self.operator, &self.topic, 0, LATEST).await;
        let end = listed.ok_or("list the end offset")?.offset;
        // The first request of a share group makes the cluster create the share state topic, and the members of
        // a failed attempt stay in the group until their sessions expire, so retry.
        for _ in 0..TRIES_MAX {
            if set_start_offset(&mut self.operator, &self.topic, end).await.is_some() {
                return Ok(end);
            }
            self.operator.sleep_between(100, 100).await;
        }
        let description = format_args!("{GROUP} cannot be moved to offset {end}");
        self.operator.world.history().report_violation("O47", description);
        Err("set the start offset")
    }

    /// Joins both members to the group, and sets the group's lock duration to `LOCK_MS`.
    async fn join_and_configure(&mut self) -> Result<(), FailedStep> {
        self.silent_member.join().await.ok_or("join as the silent member")?;
        self.next_member.join().await.ok_or("join as the next member")?;
        // A share partition that is already open must also apply the new setting.
        if self.operator.rng.happens(500) {
            self.silent_member.fetch(100).await.ok_or("open the share partition")?;
        }
        let lock_ms = LOCK_MS.to_string();
        let settings = [("share.record.lock.duration.ms", &*lock_ms)];
        let code = admin::configure(&mut self.operator, (GROUP_RESOURCE, GROUP), &settings).await;
        code.and_then(|code| self.operator.check_success(code)).ok_or("set the lock duration")?;
        // Brokers learn of the new setting slightly later.
        self.operator.sleep_between(300, 300).await;
        Ok(())
    }

    /// Lets the silent member acquire the record at `offset`, and sometimes renew its lock. Returns the time at
    /// which the member sent the last of these requests.
    async fn lock(&mut self, offset: i64) -> Result<Instant, FailedStep> {
        let mut locked_at = self.operator.world.now();
        let acquired = self.silent_member.fetch(500).await.ok_or("fetch as the silent member")?;
        acquired.get(&offset).ok_or("acquire the new record")?;
        if self.operator.rng.happens(500) {
            self.operator.sleep_between(600, 600).await;
            locked_at = self.operator.world.now();
            let renewal = self.silent_member.acknowledge(vec![offset], AcknowledgementKind::Renew);
            renewal.await.ok_or("renew the lock")?;
        }
        Ok(locked_at)
    }
}

/// Checks that the records that a member has `acquired` after a lock expired include the record that was
/// locked, which has `offset` and `value` (O32).
fn check_redelivery(client: &SimClient, acquired: &SortedMap<i64, Bytes>, offset: i64, value: &Bytes) {
    if acquired.get(&offset) != Some(value) {
        let description = format_args!(
            "the lock on {value:?} at offset {offset} expired, but the next member got {acquired:?}"
        );
        client.world.history().report_violation("O32", description);
    }
}

/// Sets the share group's start offset in partition 0. Also checks that the unknown partitions in the same
/// request are rejected (O63).
async fn set_start_offset(client: &mut SimClient, topic: &TopicInfo, start_offset: i64) -> Option<()> {
    let partitions = [0, 99].map(|partition_index| wire::AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
    });
    let topics = [&*topic.name, "not-there"].map(|name| wire::AlterShareGroupOffsetsRequestTopic {
        topic_name: name.into(),
        partitions: partitions.to_vec(),
    });
    let request = wire::AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
    let response = client.send(RequestTarget::Coordinator(GROUP), &request).await?;
    client.check_success(response.error_code)?;
    let codes: Vec<_> = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect();
    if codes[1..] != [ErrorCode::UnknownTopicOrPartition; 3] {
        client.world.history().report_violation(
            "O63",
            format_args!(
                "wrong error codes for altering offsets of {GROUP} in unknown partitions: {codes:?}"
            ),
        );
    }
    client.check_success(codes[0])
}

async fn delete_offsets(client: &mut SimClient, topic: &TopicInfo) -> Option<()> {
    let topics = [&*topic.name, "not-there"]
        .map(|name| wire::DeleteShareGroupOffsetsRequestTopic { topic_name: name.into() });
    let request = wire::DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
    let response = client.send(RequestTarget::Coordinator(GROUP), &request).await?;
    client.check_success(response.error_code)?;
    client.check_success(response.responses.first()?.error_code)?;
    check_start_offset_and_lag(client, topic, None).await
}

/// Checks that the share group's start offset and lag in partition 0 equal `expected` (O47). `None` expects
/// that the group has no start offset.
async fn check_start_offset_and_lag(
    client: &mut SimClient,
    topic: &TopicInfo,
    expected: Option<(i64, i64)>,
) -> Option<()> {
    let selection =
        wire::DescribeShareGroupOffsetsRequestTopic { topic_name: topic.name.clone(), partitions: vec![0] };
    let group = wire::DescribeShareGroupOffsetsRequestGroup {
        group_id: GROUP.to_owned(),
        topics: Some(vec![selection]),
        include_figures: true,
    };
    let reported = describe_selected_offsets(client, group, &topic.name).await?;
    let first =
        reported.iter().find(|partition| partition.partition_index == 0 && partition.start_offset >= 0);
    let actual = first.map(|partition| (partition.start_offset, partition.lag));
    if actual != expected {
        let description =
            format_args!("{GROUP} has the start offset and lag {actual:?}, expected {expected:?}");
        client.world.history().report_violation("O47", description);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::whole::workload::tools::test_support::{topic, violation_without_brokers};

    #[test]
    fn a_fetch_without_the_unlocked_record_is_a_violation() {
        let violated_oracle = |records: &'static [(i64, &str)]| {
            let violation = violation_without_brokers(move |client| async move {
                let acquired = records.iter().map(|(offset, value)| (*offset, Bytes::from(*value))).collect();
                check_redelivery(&client, &acquired, 7, &Bytes::from("locked"));
            });
            violation.map(|violation| violation.oracle)
        };
        assert_eq!(violated_oracle(&[(7, "locked")]), None);
        assert_eq!(violated_oracle(&[]), Some("O32"));
        assert_eq!(violated_oracle(&[(8, "locked")]), Some("O32"));
        assert_eq!(violated_oracle(&[(7, "other")]), Some("O32"));
    }

    #[test]
    fn an_audit_of_a_lock_that_never_completes_is_a_violation() {
        let violation = violation_without_brokers(|operator| {
            let members = ["silent", "next"].map(|name| SimClient::new(&operator.world, Rng::new(1), name));
            audit_lock(operator, members, topic())
        });
        let violation = violation.expect("no request succeeds");
        assert_eq!(violation.oracle, "L8");
        assert!(violation.description.contains("list the end offset"), "{violation:?}");
    }
}
