//! Sends the controller restore payloads that `highwater restore` does not build, as a faulty or foreign release
//! might. The controller must reject each one completely (O87).

use super::commands::topic_params;
use super::{LEDGER, StoreRun};
use crate::whole::workload::tiers::backup_commands::{self, Rejection};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::ids::{LeaderEpoch, ProducerId, TopicId};
use highwater_core::metadata::restoration::{RestorePayload, RestoredTopic};
use highwater_core::metadata::{ConfigResource, Record};
use highwater_core::security::SecurityRecord;
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_protocol::ErrorCode::{
    self, InvalidConfig, InvalidRequest, InvalidTopicException, PolicyViolation, TopicAlreadyExists,
};
use highwater_protocol::messages::{RestoreRequest, RestoreResponse};
use highwater_tier::restore::command::RestoreParams;

/// A description of a defect, the function that adds it to a valid payload, and the expected error.
type Defect = (&'static str, fn(&mut RestorePayload), ErrorCode);

/// The name under which the payloads restore the ledger. It collides with `COLLIDING_NAME` in metrics.
const NAME: &str = "ledger.copy";
const COLLIDING_NAME: &str = "ledger_copy";

const OTHER_ID: TopicId = TopicId([7; 16]);
const MONTH_MS: i64 = 30 * 86_400_000;

/// Defects of a payload that restores one tiered topic.
const TOPIC_DEFECTS: [Defect; 19] = [
    ("that loses its protection", |it| it.conditions.allow_weaker_settings = false, PolicyViolation),
    ("with a broker default", |it| it.records.push(broker_default("1000")), InvalidRequest),
    ("with an internal topic", |it| it.topics[0].name = OFFSETS_TOPIC.to_owned(), InvalidRequest),
    ("with an invalid name", |it| it.topics[0].name = "a b".to_owned(), InvalidTopicException),
    ("with the null id", |it| it.topics[0].id = TopicId::ZERO, InvalidRequest),
    ("with the registry's id", |it| it.topics[0].id = SCHEMAS_TOPIC_ID, InvalidRequest),
    ("without partitions", |it| it.topics[0].partitions.clear(), InvalidRequest),
    ("without replicas", |it| it.topics[0].replication_factor = 0, InvalidRequest),
    (
        "with a huge epoch",
        |it| it.topics[0].partitions[0].leader_epoch = LeaderEpoch(i32::MAX),
        InvalidRequest,
    ),
    ("with a later epoch in the store", |it| pointer(it).last_epoch = LeaderEpoch(i32::MAX), InvalidRequest),
    ("with a huge pointer version", |it| pointer(it).version = u64::MAX, InvalidRequest),
    ("with an inconsistent pointer", |it| pointer(it).manifest = None, InvalidRequest),
    ("with a pointer that is only a backup", |it| pointer(it).kind = PointerKind::Saved, InvalidRequest),
    ("that compacts a tiered topic", |it| set(it, "cleanup.policy", "compact"), InvalidRequest),
    ("with an invalid setting", |it| set(it, "retention.ms", "soon"), InvalidConfig),
    ("with one name twice", |it| add_topic(it, NAME, OTHER_ID), TopicAlreadyExists),
    ("with one id twice", |it| add_topic(it, "other", it.topics[0].id), TopicAlreadyExists),
    ("with colliding names", |it| add_topic(it, COLLIDING_NAME, OTHER_ID), TopicAlreadyExists),
    ("whose records an unknown default would expire", forget_old_defaults, PolicyViolation),
];

/// Defects of a payload that restores a cluster with users.
const CLUSTER_DEFECTS: [Defect; 4] = [
    (
        "with another cluster's id",
        |it| it.records.push(Record::Cluster { id: "other".into() }),
        InvalidRequest,
    ),
    ("with a huge producer id", |it| it.next_producer_id = ProducerId(i64::MAX), InvalidRequest),
    ("with an invalid broker default", |it| it.records.push(broker_default("soon")), InvalidConfig),
    ("with weak passwords", weaken_passwords, InvalidRequest),
];

fn broker_default(value: &str) -> Record {
    let name = "log.flush.interval.ms".to_owned();
    Record::Config { resource: ConfigResource::BrokerDefault, name, value: Some(value.to_owned()) }
}

fn pointer(payload: &mut RestorePayload) -> &mut ManifestPointer {
    payload.topics[0].partitions[0].pointer.as_mut().expect("the ledger has records")
}

fn set(payload: &mut RestorePayload, name: &str, value: &str) {
    payload.topics[0].settings.insert(name.to_owned(), value.to_owned());
}

fn add_topic(payload: &mut RestorePayload, name: &str, id: TopicId) {
    payload.topics.push(RestoredTopic { id, name: name.to_owned(), ..payload.topics[0].clone() });
}

fn age_by_a_month(payload: &mut RestorePayload) {
    payload.conditions.now = payload.conditions.now.map(|now| now.minus_ms(-MONTH_MS));
}

fn forget_old_defaults(payload: &mut RestorePayload) {
    age_by_a_month(payload);
    payload.conditions.old_defaults.clear();
}

fn weaken_passwords(payload: &mut RestorePayload) {
    for record in &mut payload.records {
        if let Record::Security(SecurityRecord::Credential(_, _, Some(credential))) = record {
            credential.iterations = 1;
        }
    }
}

impl StoreRun<'_> {
    /// Sends each defective payload to an empty cluster, whose store has a backup with a ledger and users.
    pub(super) async fn send_invalid_payloads(&mut self) -> Option<()> {
        let bucket = self.bucket();
        let params = RestoreParams { allow_weaker_settings: true, ..topic_params(LEDGER, NAME) };
        let topic = self.dry_run(&bucket, params).await?.plan.restoration;
        let params = RestoreParams { allow_weaker_settings: true, ..RestoreParams::default() };
        let cluster = self.dry_run(&bucket, params).await?.plan.restoration;
        for (valid, defects) in [(&topic, &TOPIC_DEFECTS[..]), (&cluster, &CLUSTER_DEFECTS[..])] {
            for (description, add_defect, code) in defects {
                let mut payload = valid.clone();
                add_defect(&mut payload);
                self.expect_payload_rejected(description, &payload, *code).await?;
            }
        }
        // Records that the topic's own retention would delete cause only a note.
        for (name, value) in [("retention.ms", "1000"), ("retention.bytes", "1")] {
            let mut payload = topic.clone();
            age_by_a_month(&mut payload);
            set(&mut payload, name, value);
            let result = self
                .send_payload(RestoreRequest { restoration: payload.encode(), validate_only: true })
                .await?;
            let has_note =
                |it: &RestoreResponse| it.notes.iter().any(|note| note.contains("beyond their retention"));
            let description = format_args!("a restore with {name}={value} receives {result:?}");
            self.check("O87", result.as_ref().is_ok_and(has_note), description)?;
        }
        Some(())
    }

    pub(super) async fn expect_payload_rejected(
        &mut self,
        description: &str,
        payload: &RestorePayload,
        code: ErrorCode,
    ) -> Option<()> {
        let result =
            self.send_payload(RestoreRequest { restoration: payload.encode(), validate_only: false }).await?;
        let is_rejected = result.as_ref().is_err_and(|rejection| rejection.code == code);
        self.check(
            "O87",
            is_rejected,
            format_args!("a restore {description} receives {result:?}, not {code}"),
        )
    }

    /// Sends a request that must leave the cluster's topics unchanged.
    async fn send_payload(&mut self, request: RestoreRequest) -> Option<Result<RestoreResponse, Rejection>> {
        let before = self.restored_state()?;
        let mut client = self.client();
        let result =
            self.run_client(async move { backup_commands::send(&mut client, &request).await }).await?;
        let is_unchanged = self.restored_state()? == before;
        self.check(
            "O87",
            is_unchanged,
            format_args!("a restore changes the cluster, and receives {result:?}"),
        )?;
        Some(result)
    }
}
