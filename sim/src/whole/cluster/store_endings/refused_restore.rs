//! Restores that an operator should not make. Each must be refused and change nothing (O87). The last one
//! succeeds with `--allow-weaker-settings`, into a smaller cluster that already has users and settings.

use super::commands::topic_params;
use super::restored_access::deny;
use super::steps::ALL_BROKERS;
use super::{LEDGER, RETAIN_ALL_OBJECTS, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::store::SimBucket;
use crate::whole::workload::acl_clients;
use crate::whole::workload::tiers::{Ledger, RestoreJob};
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::resource_type::GROUP;
use highwater_core::metadata::{ConfigResource, MetadataImage, QuotaEntity, Record};
use highwater_core::security::SecurityRecord;
use highwater_core::time::Timestamp;
use highwater_protocol::{ErrorCode, messages as wire};
use highwater_tier::control::{BackupControlRequest, BackupRequest};
use highwater_tier::restore::command::{RestoreError, RestoreParams};

/// The settings in the files of the lost cluster, which are safer than the defaults.
const SAFER_SETTINGS: [(&str, &str); 3] = [
    ("log.retention.ms", "-1"),
    ("offsets.retention.minutes", "100000"),
    ("producer.id.expiration.ms", "900000000"),
];

/// The user, and the broker default, that both clusters have with different values.
const SHARED_USER: &str = "ada";
const SHARED_DEFAULT: &str = "message.max.bytes";

/// The user and the settings that only the lost cluster has.
const OLD_USER: &str = "bob";
const OLD_DEFAULT: (&str, &str) = ("log.roll.ms", "500000");
const OLD_GROUP_SETTING: (&str, &str) = ("share.auto.offset.reset", "earliest");

const QUOTA: &str = "producer_byte_rate";
const GROUP_ID: &str = "group-ledger";
const COMMITTED_OFFSET: i64 = 7;

/// A name that two deleted topics had.
const DRAFT: &str = "draft";

fn user_entity(user: &str) -> QuotaEntity {
    QuotaEntity(vec![("user".to_owned(), Some(user.to_owned()))])
}

/// Returns the credentials and quotas of `user`.
fn records_of_user(image: &MetadataImage, user: &str) -> Vec<Record> {
    let mut records = image.snapshot();
    records.retain(|record| match record {
        Record::Security(SecurityRecord::Credential(name, ..)) => name == user,
        Record::ClientQuota { entity, .. } => *entity == user_entity(user),
        _ => false,
    });
    records
}

impl StoreRun<'_> {
    pub(super) async fn attempt_refused_restores(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://lost", BucketObjects::new());
        let spec = self.small_cluster(3, &bucket).with(&RETAIN_ALL_OBJECTS).with(&SAFER_SETTINGS);
        let mut side = self.start_side_cluster(&spec.with(&acl_clients::CONFIG[..2])).await?;
        let ledger = side.run().fill_cluster().await?;
        side.run().refuse_topic_restores().await?;
        drop(side);

        self.refuse_unfit_clusters(&bucket).await?;
        let spec = self.small_cluster(1, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        side.run().restore_into_weaker_cluster(&ledger).await
    }

    /// Gives the cluster a ledger, a committed offset, settings, users and an ACL.
    async fn fill_cluster(&mut self) -> Option<Ledger> {
        let ledger = self.create_ledger(LEDGER, &[("min.insync.replicas", "2")], 20).await?;
        self.commit_offset(&ledger, COMMITTED_OFFSET).await?;
        self.configure(ALL_BROKERS, &[OLD_DEFAULT, (SHARED_DEFAULT, "2000000")]).await?;
        self.configure((GROUP, GROUP_ID), &[OLD_GROUP_SETTING]).await?;
        self.add_user(SHARED_USER, 1).await?;
        self.add_user(OLD_USER, 2).await?;
        self.create_acls(&[deny(LEDGER, OLD_USER)]).await?;
        self.expect_backup_in(&self.bucket(), &ledger, BackupRequest::default()).await?;
        Some(ledger)
    }

    async fn commit_offset(&mut self, ledger: &Ledger, offset: i64) -> Option<()> {
        let mut client = self.client();
        let ledger = ledger.clone();
        self.run_client(async move { ledger.commit_offset(&mut client, GROUP_ID, offset).await }).await
    }

    /// Gives `user` a password and a quota, which both derive from `variant`.
    pub(super) async fn add_user(&mut self, user: &str, variant: u8) -> Option<()> {
        let upsertion = wire::ScramCredentialUpsertion {
            name: user.to_owned(),
            mechanism: 1,
            iterations: 4096,
            salt: "salt".into(),
            salted_password: vec![variant; 32].into(),
        };
        self.send(wire::AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion],
            deletions: Vec::new(),
        })
        .await?;
        let entry = wire::AlterClientQuotasRequestEntryData {
            entity: vec![wire::EntityData { entity_type: "user".into(), entity_name: Some(user.to_owned()) }],
            ops: vec![wire::OpData { key: QUOTA.into(), value: 1000.0 * f64::from(variant), remove: false }],
        };
        self.send(wire::AlterClientQuotasRequest { entries: vec![entry], validate_only: false })
            .await
            .map(drop)
    }

    /// Attempts restores into the running cluster that owns the store.
    async fn refuse_topic_restores(&mut self) -> Option<()> {
        use RestoreError::*;
        let bucket = self.bucket();
        self.expect_refusal(&bucket, RestoreParams::default(), &|error| matches!(error, OwnBackups { .. }))
            .await?;
        let in_place = topic_params(LEDGER, LEDGER);
        self.expect_refusal(&bucket, in_place, &|error| matches!(error, NameTaken { .. })).await?;
        let suggests_ledger = |error: &RestoreError| matches!(error, NoBackup(search) if search.other_topics.iter().any(|name| name == LEDGER));
        self.expect_refusal(&bucket, topic_params("legder", "copy"), &suggests_ledger).await?;
        let too_early = RestoreParams { at: Some(Timestamp(1)), ..topic_params(LEDGER, "copy") };
        self.expect_refusal(&bucket, too_early, &|error| matches!(error, NoBackup(_))).await?;

        let first = self.create_ledger(DRAFT, &[], 3).await?;
        let first_time = self.expect_backup(&first).await?.name.time;
        self.delete_topic(&first.topic).await?;
        let second = self.create_ledger(DRAFT, &[], 5).await?;
        self.expect_backup(&second).await?;
        let params = topic_params(DRAFT, "first-draft");
        let is_ambiguous =
            |error: &RestoreError| matches!(error, Ambiguous { candidates, .. } if candidates.len() == 2);
        self.expect_refusal(&bucket, params.clone(), &is_ambiguous).await?;
        let by_id = RestoreParams { topic_id: Some(first.partition().topic_id), ..params.clone() };
        let id = self.dry_run(&bucket, by_id).await?.plan.restoration.topics.first()?.id;
        self.check("O87", id == first.partition().topic_id, "a dry run selects the topic that still exists")?;
        self.delete_topic(&second.topic).await?;
        self.expect_refusal(&bucket, params.clone(), &is_ambiguous).await?;
        self.expect_restore(&RestoreJob::new(&bucket, RestoreParams { at: Some(first_time), ..params }))
            .await?;
        self.expect_copy(&first, "first-draft", first.end).await.map(drop)
    }

    /// Attempts restores into a cluster without a store, and into one with an offline node.
    async fn refuse_unfit_clusters(&mut self, bucket: &SimBucket) -> Option<()> {
        use RestoreError::*;
        let unused = self.create_bucket("sim://unused", BucketObjects::new());
        let spec = self.small_cluster(1, bucket).without_store();
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let params = RestoreParams::default;
        run.expect_refusal(&unused, params(), &|error| matches!(error, UnusedStore { .. })).await?;
        run.expect_refusal(bucket, params(), &|error| matches!(error, NoStore { .. })).await?;
        let read_only = RestoreParams { is_read_only: true, ..params() };
        run.expect_refusal(bucket, read_only, &|error| *error == NoOwnStore).await?;
        let reply = run.command(BackupControlRequest::Status).await?;
        run.check("O88", reply.is_err(), format_args!("a cluster without a store reports {reply:?}"))?;
        run.expect_tiering_refused().await?;
        let payload = run.dry_run(bucket, topic_params(LEDGER, LEDGER)).await?.plan.restoration;
        run.expect_payload_rejected("without a store", &payload, ErrorCode::InvalidRequest).await?;
        drop(side);

        let spec = self.small_cluster(3, bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        run.cluster.stop(2).await;
        run.expect_refusal(bucket, params(), &|error| *error == OfflineNodes(vec![BrokerId(3)])).await
    }

    /// Restores into a single node that enforces no ACLs and retains less, and that clients have already used.
    async fn restore_into_weaker_cluster(&mut self, ledger: &Ledger) -> Option<()> {
        let bucket = self.bucket();
        let backup = bucket.backups().next()?.image;
        self.add_user(SHARED_USER, 3).await?;
        self.configure(ALL_BROKERS, &[(SHARED_DEFAULT, "3000000")]).await?;
        let early = self.create_ledger("early", &[], 1).await?;
        self.commit_offset(&early, 1).await?;
        let forced = RestoreParams { force: true, ..RestoreParams::default() };
        let accepting = RestoreParams { allow_weaker_settings: true, ..forced.clone() };
        self.expect_rejection(&bucket, accepting.clone(), ErrorCode::TopicAlreadyExists).await?;
        self.delete_topic(&early.topic).await?;
        let message = self.expect_rejection(&bucket, forced, ErrorCode::PolicyViolation).await?;
        let names_both =
            ["authorizer.class.name", "offsets.retention.minutes"].iter().all(|it| message.contains(it));
        self.check("O87", names_both, format_args!("two settings are weaker, but the reason is: {message}"))?;
        self.send_invalid_payloads().await?;

        let before = self.cluster.newest_image()?;
        let notes = self.expect_restore(&RestoreJob::new(&bucket, accepting)).await?.notes;
        let subjects = [
            "authorizer.class.name",
            "offsets.retention.minutes",
            "producer.id.expiration.ms",
            "retention.ms=-1",
            "replication factor",
            "min.insync.replicas is lowered",
            SHARED_DEFAULT,
            SHARED_USER,
        ];
        let omitted = subjects.iter().find(|subject| notes.iter().all(|note| !note.contains(*subject)));
        self.check("O87", omitted.is_none(), format_args!("{notes:?} do not mention {omitted:?}"))?;
        let mut copy = self.expect_copy(ledger, LEDGER, ledger.end).await?;
        self.write(&mut copy, 2).await?;
        self.check_merged_metadata(&before, &backup, ledger)
    }

    /// Checks that the cluster has kept what it had `before`, and has received everything else from `backup`.
    fn check_merged_metadata(
        &self,
        before: &MetadataImage,
        backup: &MetadataImage,
        ledger: &Ledger,
    ) -> Option<()> {
        let image = self.cluster.newest_image()?;
        let topic = ConfigResource::Topic(ledger.partition().topic_id);
        let offsets_id = |image: &MetadataImage| image.topic(OFFSETS_TOPIC).map(|topic| topic.id);
        let offsets_topic = ConfigResource::Topic(offsets_id(backup)?);
        let settings = [
            (&ConfigResource::BrokerDefault, OLD_DEFAULT.0, Some(OLD_DEFAULT.1)),
            (&ConfigResource::BrokerDefault, SHARED_DEFAULT, Some("3000000")),
            (&ConfigResource::Group(GROUP_ID.to_owned()), OLD_GROUP_SETTING.0, Some(OLD_GROUP_SETTING.1)),
            (&topic, "retention.ms", Some("-1")),
            (&topic, "min.insync.replicas", Some("1")),
            (&topic, "remote.storage.enable", Some("true")),
            (&offsets_topic, "retention.ms", None),
        ];
        for (resource, name, expected) in settings {
            let actual = image.config(resource).get(name).map(String::as_str);
            self.check("O87", actual == expected, format_args!("{name} of {resource:?} is {actual:?}"))?;
        }
        for (user, origin) in [(SHARED_USER, before), (OLD_USER, backup)] {
            let records = records_of_user(&image, user);
            let is_correct = records.len() == 2 && records == records_of_user(origin, user);
            self.check("O87", is_correct, format_args!("the restored cluster has {records:?}"))?;
        }
        self.check("O87", image.security().acls == backup.security().acls, "the ACLs are not restored")?;
        let is_replaced = offsets_id(&image) == offsets_id(backup);
        self.check("O87", is_replaced, "the cluster keeps its own offsets instead of the backup's")
    }
}
