//! The ending in which the coordinators' topics lose all replicas of their partitions (O62).
//!
//! An operator moves those partitions to a single broker, whose disk is then lost. They must stay offline until
//! the operator accepts the loss. Then the coordinators must report their state as missing, reuse no id, and accept
//! the state again.

use super::RecoveryRun;
use super::procedure::partitions;
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::cluster::SimCluster;
use crate::whole::store::partition_key;
use crate::whole::workload::share_group::describe_share_offsets;
use highwater_core::coordinator::internal_topics::{
    OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
use highwater_core::coordinator::partition_for;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_protocol::messages as wire;
use serde_json::{Value, json};

const TRANSACTIONAL_ID: &str = "ledger-writer";

/// The first schema id after the loss of `__schemas`, which `docs/schema-registry-api.md` promises.
const FIRST_ID_AFTER_LOSS: i64 = 100_000_001;

/// The names from which the ending picks groups in the partitions that it needs.
const GROUPS: [&str; 6] = ["group-a", "group-b", "group-c", "group-d", "group-e", "group-f"];

/// Returns the groups whose coordinator is partition `index` of the two partitions of `__consumer_offsets`.
fn groups_in(index: i32) -> impl Iterator<Item = &'static str> {
    GROUPS.into_iter().filter(move |group| partition_for(group, 2).0 == index)
}

/// Returns the partitions that the ending destroys: all of the coordinators' topics, except for partition 1 of
/// `__consumer_offsets`.
fn doomed_partitions(image: &MetadataImage) -> Vec<(String, TopicPartition)> {
    let doomed = partitions(image).filter(|(topic, id, _)| match *topic {
        OFFSETS_TOPIC => id.partition.0 == 0,
        topic => [TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC, SCHEMAS_TOPIC].contains(&topic),
    });
    doomed.map(|(topic, id, _)| (topic.to_owned(), id)).collect()
}

fn avro_schema(name: &str) -> String {
    json!({ "type": "record", "name": name, "fields": [] }).to_string()
}

impl SimCluster {
    /// Returns the topics of those of the `doomed` partitions that have a leader.
    fn topics_with_leader<'a>(&self, doomed: &'a [(String, TopicPartition)]) -> Vec<&'a str> {
        let image = self.newest_image().unwrap_or_default();
        let has_leader = |id| image.partition(id).is_some_and(|state| state.leader.is_some());
        doomed.iter().filter(|(_, id)| has_leader(*id)).map(|(topic, _)| topic.as_str()).collect()
    }
}

impl RecoveryRun<'_> {
    pub(super) async fn lose_internal_topics(&mut self) -> Option<()> {
        let mut ledger = self.prepare_voters(false).await?;
        let topic = ledger.topic.clone();
        let lost_group = groups_in(0).next().expect("the names cover both partitions");
        let mut spared_groups = groups_in(1);
        let spared_group = spared_groups.next().expect("the names cover both partitions");
        let share_group = spared_groups.next().expect("the names cover both partitions");
        self.commit(lost_group, &topic, 1).await?;
        self.commit(spared_group, &topic, 2).await?;
        self.expect_new_producer_id(Some(TRANSACTIONAL_ID)).await?;
        self.reset_share_offset(share_group, &topic, 3).await?;
        let lost_id = self.register_schema("before", json!({ "schema": avro_schema("Before") })).await?;

        self.destroy_and_elect().await?;

        self.expect_commit(lost_group, &topic, -1).await?;
        self.expect_commit(spared_group, &topic, 2).await?;
        self.commit(lost_group, &topic, 1).await?;
        self.expect_commit(lost_group, &topic, 1).await?;
        self.expect_new_producer_id(Some(TRANSACTIONAL_ID)).await?;
        self.reset_share_offset(share_group, &topic, 2).await?;
        self.import_lost_schema(lost_id).await?;
        self.expect_service(&mut ledger, &self.all_nodes()).await
    }

    /// Moves the doomed partitions to one broker, empties its disk, and forces the elections. Finally gives the
    /// partitions three replicas again.
    async fn destroy_and_elect(&mut self) -> Option<()> {
        let index = self.pick_node();
        let doomed = doomed_partitions(&self.image());
        self.move_all(&doomed, vec![self.id(index)]).await?;
        self.cluster.world.history().restored.extend(doomed.iter().map(|(_, id)| partition_key(*id)));
        self.kill(index);
        self.cluster.machines[index].wipe();
        self.cluster.start(index).await;
        self.await_until("O62", "a broker with an empty disk is active", |cluster| {
            cluster.is_active_broker(index)
        })
        .await?;
        self.expect_throughout("O62", "no empty replica leads without an unclean election", 500, |cluster| {
            cluster.topics_with_leader(&doomed).is_empty()
        })
        .await?;
        self.elect_unclean(None).await?;
        let led = self.cluster.topics_with_leader(&doomed);
        let spares_schemas = led.len() == doomed.len() - 1 && !led.contains(&SCHEMAS_TOPIC);
        self.check(
            "O62",
            spares_schemas,
            format_args!("an unclean election of all partitions elects leaders of {led:?}"),
        )?;
        self.elect_unclean(Some(SCHEMAS_TOPIC)).await?;
        let replicas = (0..3).map(|step| self.id((index + step) % self.cluster.len())).collect();
        self.move_all(&doomed, replicas).await
    }

    async fn move_all(&mut self, moved: &[(String, TopicPartition)], replicas: Vec<BrokerId>) -> Option<()> {
        for (name, id) in moved {
            self.reassign(name, id.partition.0, &replicas).await?;
        }
        self.await_until("L5", "the reassignments complete", |cluster| {
            let image = cluster.newest_image().unwrap_or_default();
            cluster.is_in_sync()
                && moved
                    .iter()
                    .all(|(_, id)| image.partition(*id).is_some_and(|state| state.replicas == replicas))
        })
        .await
    }

    /// Sets the start offset of a share group, as `highwater group reset-offsets` does, and reads it back.
    async fn reset_share_offset(
        &mut self,
        group: &'static str,
        topic: &TopicInfo,
        start_offset: i64,
    ) -> Option<()> {
        let name = topic.name.clone();
        let partitions =
            vec![wire::AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
        let topics = vec![wire::AlterShareGroupOffsetsRequestTopic { topic_name: name.clone(), partitions }];
        let request = wire::AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics };
        let stored = self.retry("reset a share group's offset", async move |client| {
            let mut response = client.send(RequestTarget::Coordinator(group), &request).await?;
            client.check_success(response.error_code)?;
            client.check_success(response.responses.pop()?.partitions.pop()?.error_code)?;
            let described = describe_share_offsets(client, group, &name).await?.pop()?;
            client.check_success(described.error_code).map(|()| described.start_offset)
        });
        let stored = stored.await?;
        self.check(
            "O62",
            stored == start_offset,
            format_args!("{group} starts at {stored} instead of {start_offset}"),
        )
    }

    /// Repeats a request to the schema registry until the registry accepts or rejects it. Returns the body of the
    /// response.
    async fn call_registry(&mut self, method: &str, target: String, body: &Value) -> Option<Value> {
        const FINAL_STATUSES: [i16; 4] = [200, 404, 409, 422];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = wire::SchemaRegistryRequest { method: method.to_owned(), target, body: body.into() };
        self.retry("respond to a schema request", async move |client| {
            let response =
                client.connection(RequestTarget::Any).await?.schema_registry(&request).await.ok()?;
            FINAL_STATUSES.contains(&response.status).then(|| serde_json::from_slice(&response.body).ok())?
        })
        .await
    }

    async fn register_schema(&mut self, subject: &str, body: Value) -> Option<i64> {
        let response = self.call_registry("POST", format!("/subjects/{subject}/versions"), &body).await?;
        let id = response["id"].as_i64();
        self.check("O62", id.is_some(), format_args!("the registry rejects {body}: {response}"))?;
        id
    }

    /// Checks that the registry reports the lost schema as missing and does not reuse its id, and that an import
    /// restores the schema under that id.
    async fn import_lost_schema(&mut self, lost_id: i64) -> Option<()> {
        let by_id = format!("/schemas/ids/{lost_id}");
        let new_id = self.register_schema("after", json!({ "schema": avro_schema("After") })).await?;
        self.check(
            "O66",
            new_id == FIRST_ID_AFTER_LOSS,
            format_args!("the first schema id after a loss is {new_id}"),
        )?;
        let response = self.call_registry("GET", by_id.clone(), &Value::Null).await?;
        self.check(
            "O66",
            response["schema"].is_null(),
            format_args!("the lost schema {lost_id} is {response}"),
        )?;
        self.call_registry("PUT", "/mode/before".to_owned(), &json!({ "mode": "IMPORT" })).await?;
        self.register_schema(
            "before",
            json!({ "schema": avro_schema("Before"), "id": lost_id, "version": 1 }),
        )
        .await?;
        let response = self.call_registry("GET", by_id, &Value::Null).await?;
        let is_restored = response["schema"].as_str().is_some_and(|schema| schema.contains("Before"));
        self.check("O66", is_restored, format_args!("the imported schema {lost_id} is {response}"))
    }
}
