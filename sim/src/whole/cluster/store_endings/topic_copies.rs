//! Copies a live topic whose records use schemas. The command must select exactly the schemas that the copy needs
//! (O75), and a repetition must report how the copy differs from a new one (O87).

use super::commands::topic_params;
use super::{LEDGER, RETAIN_ALL_OBJECTS, StoreRun};
use crate::shared::schemas::CallOutcome;
use crate::shared::tier::BucketObjects;
use crate::whole::client::RequestTarget;
use crate::whole::workload::schemas;
use crate::whole::workload::tiers::{Ledger, RestoreJob};
use highwater_core::ids::Offset;
use highwater_core::metadata::resource_type::TOPIC;
use highwater_protocol::{ErrorCode, messages as wire};
use highwater_tier::control::BackupRequest;
use highwater_tier::restore::command::{
    PartitionRange, ReceiptDifference, RestoreError, RestoreOutcome, RestoreParams,
};
use serde_json::{Value, json};
use std::ops::Range;

/// Prevents compaction from removing a permanently deleted schema before its upload.
const UNCOMPACTED_SCHEMAS: [(&str, &str); 1] = [("offsets.topic.segment.bytes", "1000000")];

/// The only version of a subject.
#[derive(Debug, PartialEq, Eq)]
struct SubjectVersion {
    subject: String,
    id: i32,
    is_deleted: bool,
}

/// Returns the registration of an Avro record type with one field.
fn record_schema(name: &str, field_type: &str) -> Value {
    let schema =
        json!({ "type": "record", "name": name, "fields": [{ "name": "field", "type": field_type }] });
    json!({ "schema": schema.to_string() })
}

fn first_partition(offsets: Range<i64>) -> Vec<PartitionRange> {
    vec![PartitionRange { index: 0, offsets: Offset(offsets.start)..Offset(offsets.end) }]
}

impl StoreRun<'_> {
    pub(super) async fn copy_live_topic(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://copies", BucketObjects::new());
        let spec = self
            .small_cluster(1, &bucket)
            .with(&RETAIN_ALL_OBJECTS)
            .with(&schemas::CONFIG)
            .with(&UNCOMPACTED_SCHEMAS);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run_with_full_support();
        let count = run.rng.within(2, 20) as usize;
        let mut ledger = run.create_ledger(LEDGER, &[], count).await?;
        let before_schemas = run.expect_backup(&ledger).await?.name.time;
        let highest_id = run.copy_with_schemas(&mut ledger).await?;
        run.repeat_copy(&mut ledger).await?;
        run.refuse_expired_copy().await?;
        run.copy_while_uploads_pause(&mut ledger).await?;
        run.kill_and_drain().await;

        // The backup assigns the id of this cluster's schema to another schema.
        let mut side = self.start_side_cluster(&spec).await?;
        side.run().register("early", record_schema("Early", "int")).await?;
        let params = RestoreParams { force: true, ..RestoreParams::default() };
        side.run().expect_rejection(&bucket, params, ErrorCode::TopicAlreadyExists).await?;
        drop(side);

        // Producers may still use the ids of schemas that the restored backup lacks.
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let params = RestoreParams { at: Some(before_schemas), force: true, ..RestoreParams::default() };
        run.expect_restore(&RestoreJob::new(&bucket, params)).await?;
        let id = run.register("new", record_schema("New", "int")).await?.id;
        run.check("O75", id > highest_id, format_args!("the restored registry reuses the id {id}"))?;
        drop(side);
        self.disturb_copies().await?;
        self.cluster.world.history().totals.store.restored_clusters += 1;
        Some(())
    }

    async fn call_registry(&mut self, method: &str, target: &str, body: String) -> Option<Value> {
        let request = wire::SchemaRegistryRequest {
            method: method.to_owned(),
            target: target.to_owned(),
            body: body.into(),
        };
        let mut client = self.client();
        let calling = async move {
            let connection = client.connection(RequestTarget::Controller).await?;
            schemas::send(&client.world, &connection, &request).await
        };
        let response = self.run_client(calling).await;
        match CallOutcome::from_response(response.as_ref()) {
            CallOutcome::Succeeded(value) => Some(value),
            _ => self.fail("O75", format_args!("{method} {target} receives {response:?}")),
        }
    }

    async fn register(&mut self, subject: &str, schema: Value) -> Option<SubjectVersion> {
        let response =
            self.call_registry("POST", &format!("/subjects/{subject}/versions"), schema.to_string()).await?;
        let id = response["id"].as_i64().expect("a registration returns an id") as i32;
        Some(SubjectVersion { subject: subject.to_owned(), id, is_deleted: false })
    }

    /// The copy needs its own subjects under new names, their references, and the schemas that its records use, even
    /// permanently deleted ones. Returns the highest id that the registry has assigned.
    async fn copy_with_schemas(&mut self, ledger: &mut Ledger) -> Option<i32> {
        let part = self.register("part", record_schema("Part", "int")).await?;
        let mut schema = record_schema("Entry", "Part");
        schema["references"] = json!([{ "name": "Part", "subject": "part", "version": 1 }]);
        let value = self.register("ledger-value", schema).await?;
        let key = self.register("ledger-key", record_schema("Key", "int")).await?;
        let purged = self.register("purged", record_schema("Purged", "int")).await?;
        let shared = self.register("shared", record_schema("Shared", "int")).await?;
        let unused = self.register("unused", record_schema("Unused", "int")).await?;
        for id in [value.id, purged.id, shared.id] {
            let prefix = [&[0][..], &id.to_be_bytes()].concat();
            let mut client = self.client();
            let mut updated = ledger.clone();
            let writing = async move { updated.write_prefixed(&mut client, &prefix).await.map(|()| updated) };
            *ledger = self.run_client(writing).await?;
        }
        for target in ["/subjects/ledger-key", "/subjects/purged", "/subjects/purged?permanent=true"] {
            self.call_registry("DELETE", target, String::new()).await?;
        }
        self.expect_backup_in(&self.bucket(), ledger, BackupRequest::default()).await?;

        let params = RestoreParams { download_all: self.rng.happens(500), ..topic_params(LEDGER, "copy") };
        let job = RestoreJob::new(&self.bucket(), params);
        let plan = self.expect_restore(&job).await?.plan;
        self.expect_copy(ledger, "copy", ledger.end).await?;
        self.expect_equal("the deleted subjects", &plan.deleted_subjects, &vec![key.subject])?;
        let imported = job.imported_schemas.get().into_iter().flatten();
        let imported = imported.map(|it| SubjectVersion {
            subject: it.subject.to_string(),
            id: it.id,
            is_deleted: it.is_deleted,
        });
        let expected = vec![
            SubjectVersion { subject: "copy-key".to_owned(), id: key.id, is_deleted: true },
            SubjectVersion { subject: "copy-value".to_owned(), ..value },
            part,
            SubjectVersion { is_deleted: true, ..purged },
            shared,
        ];
        self.expect_equal("the imported schemas", &imported.collect(), &expected)?;
        Some(unused.id)
    }

    /// Repeats a restore with other flags, after the copy was trimmed, and after the original has grown.
    async fn repeat_copy(&mut self, ledger: &mut Ledger) -> Option<()> {
        const NAME: &str = "repeated";
        let bucket = self.bucket();
        let params = RestoreParams { skip_schemas: true, ..topic_params(LEDGER, NAME) };
        let job = RestoreJob::new(&bucket, params.clone());
        self.expect_restore(&job).await?;
        self.expect_equal("the imported schemas", &job.imported_schemas.get(), &None)?;
        let copy = self.expect_copy(ledger, NAME, ledger.end).await?;
        let other_id = RestoreParams { topic_id: Some(copy.partition().topic_id), ..params.clone() };
        for (other, difference) in [
            (topic_params(LEDGER, NAME), ReceiptDifference::SkippedSchemas),
            (other_id, ReceiptDifference::TopicId(ledger.partition().topic_id)),
        ] {
            let refusal = RestoreError::TopicRestoredDifferently(difference);
            self.expect_refusal(&bucket, other, &|error| *error == refusal).await?;
        }

        let offset = self.rng.within(1, ledger.end as u64) as i64;
        self.trim_topic(NAME, offset).await?;
        let result = self.restore(&job).await?;
        let is_reported = matches!(&result, Ok(RestoreOutcome::RestoredBefore { trimmed, .. })
            if *trimmed == first_partition(0..offset));
        self.check(
            "O87",
            is_reported,
            format_args!("a copy starts at {offset}; a repetition ends in {result:?}"),
        )?;
        self.write(ledger, 1).await?;
        self.expect_refusal(&bucket, params, &|error| matches!(error, RestoreError::StaleCopy { .. })).await
    }

    /// Deletes the records before `offset` from the only partition of the topic `name`.
    pub(super) async fn trim_topic(&mut self, name: &str, offset: i64) -> Option<()> {
        let partitions = vec![wire::DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![wire::DeleteRecordsTopic { name: name.to_owned(), partitions }];
        self.send(wire::DeleteRecordsRequest { topics, timeout_ms: 2000 }).await.map(drop)
    }

    /// A dry run and a restore must both refuse a copy whose retention would delete all of its records.
    async fn refuse_expired_copy(&mut self) -> Option<()> {
        let bucket = self.bucket();
        let settings = vec![("retention.ms".to_owned(), "1".to_owned())];
        let params = RestoreParams { settings, ..topic_params(LEDGER, "expired") };
        let verdict = self.dry_run(&bucket, params.clone()).await?.verdict;
        let is_refused = matches!(verdict, Err(RestoreError::AllRecordsExpired { .. }));
        self.check("O87", is_refused, format_args!("the dry run of an expired topic ends in {verdict:?}"))?;
        self.expect_rejection(&bucket, params, ErrorCode::PolicyViolation).await.map(drop)
    }

    /// The command must list the offsets that the original could not upload.
    async fn copy_while_uploads_pause(&mut self, ledger: &mut Ledger) -> Option<()> {
        self.expect_backup(ledger).await?;
        let uploaded_end = ledger.end;
        self.configure((TOPIC, LEDGER), &[("remote.log.copy.disable", "true")]).await?;
        self.cluster.run_for(300).await;
        let count = self.rng.within(1, 10) as usize;
        self.write(ledger, count).await?;
        let plan = self
            .expect_restore(&RestoreJob::new(&self.bucket(), topic_params(LEDGER, "partial")))
            .await?
            .plan;
        self.expect_equal(
            "the uncopied offsets",
            &plan.uncopied,
            &first_partition(uploaded_end..ledger.end),
        )?;
        self.expect_copy(ledger, "partial", uploaded_end).await.map(drop)
    }
}
