//! Admin requests for simulated clients, and an operator that creates and deletes topics, deletes records and
//! changes settings during a run.

use super::reading::{EARLIEST, list_offset};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_protocol::messages::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, DeleteTopicState, DeleteTopicsRequest,
    FetchPartition, FetchRequest, FetchTopic, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig, IncrementalAlterConfigsRequestResource, MetadataRequest,
    MetadataRequestTopic, MetadataResponseTopic, PartitionProduceData, ProduceRequest, TopicProduceData,
};
use highwater_protocol::{ErrorCode, Uuid};

/// The resource type of topics in configuration requests.
pub(crate) const TOPIC_RESOURCE: i8 = 2;

/// The maximum number of idle topics, which no producer writes to, that a run creates.
const IDLE_TOPICS_MAX: usize = 5;

/// Creates a topic, retrying until it exists, and returns its metadata. Tolerates lost responses. Returns
/// `None` if the run stops first.
pub async fn create(
    client: &mut SimClient,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Option<TopicInfo> {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: client.world.hosts.len().min(3) as i16,
        configs: configs.collect(),
        ..Default::default()
    };
    create_with(client, topic, partitions).await
}

/// Returns the specification of a topic with one partition on `broker_ids`. It has small segments, accepts writes with one
/// in-sync replica, and also has `extra_configs`.
pub fn single_partition_topic(
    name: &str,
    broker_ids: Vec<i32>,
    extra_configs: &[(&str, &str)],
) -> CreatableTopic {
    let configs = [("min.insync.replicas", "1"), ("segment.bytes", "1024")].iter().chain(extra_configs);
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }],
        configs: configs
            .map(|&(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) })
            .collect(),
    }
}

/// Creates `topic`, retrying until it exists. Unlike [`create`], takes a complete `CreatableTopic`. In a run
/// with an object store, adds the topic's tiering settings. `partitions` is the partition count for the
/// returned `TopicInfo`. Returns `None` if the run stops first.
pub async fn create_with(
    client: &mut SimClient,
    mut topic: CreatableTopic,
    partitions: i32,
) -> Option<TopicInfo> {
    let name = topic.name.clone();
    for (setting, value) in client.world.store().map_or(&[][..], |store| store.tiering_settings(&name)) {
        topic
            .configs
            .push(CreatableTopicConfig { name: (*setting).to_owned(), value: Some((*value).to_owned()) });
    }
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 2000, ..Default::default() };
    while !client.world.is_stopping() {
        let Some(response) = client.send(RequestTarget::Controller, &request).await else { continue };
        let code = response.topics.first().map_or(ErrorCode::UnknownServerError, |t| t.error_code);
        client.record(format_args!("create {name}: {code}"));
        match code {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => break,
            _ => client.back_off().await,
        }
    }
    await_topic(client, &name, partitions).await
}

async fn await_topic(client: &mut SimClient, name: &str, partitions: i32) -> Option<TopicInfo> {
    while !client.world.is_stopping() {
        let Some(metadata) = describe(client, name).await else { continue };
        if !metadata.error_code.is_error() {
            return Some(TopicInfo { name: name.to_owned(), id: metadata.topic_id, partitions });
        }
        client.back_off().await;
    }
    None
}

/// Sends one Metadata request for the topic `name`. Returns `None` if the topic does not exist or the request
/// fails.
pub async fn find_topic(client: &mut SimClient, name: &str) -> Option<TopicInfo> {
    let metadata = describe(client, name).await.filter(|metadata| !metadata.error_code.is_error())?;
    Some(TopicInfo {
        name: name.to_owned(),
        id: metadata.topic_id,
        partitions: metadata.partitions.len() as i32,
    })
}

async fn describe(client: &mut SimClient, name: &str) -> Option<MetadataResponseTopic> {
    let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
    let request =
        MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() };
    client.send(RequestTarget::Any, &request).await?.topics.into_iter().next()
}

/// Changes settings of a topic or group with IncrementalAlterConfigs. Returns the error code, or `None` if no
/// response arrives.
pub async fn configure(
    client: &mut SimClient,
    (resource_type, name): (i8, &str),
    settings: &[(&str, &str)],
) -> Option<ErrorCode> {
    let configs = settings.iter().map(|(name, value)| IncrementalAlterConfigsRequestAlterableConfig {
        name: (*name).to_owned(),
        config_operation: 0,
        value: Some((*value).to_owned()),
    });
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: configs.collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = client.send(RequestTarget::Controller, &request).await?;
    let code = response.responses.first().map(|resource_response| resource_response.error_code)?;
    client.record(format_args!("{name}: set {settings:?}: {code}"));
    Some(code)
}

/// Creates topics that no producer writes to, at random intervals while other topics receive writes.
pub async fn create_idle_topics(mut client: SimClient) {
    for number in 1..=IDLE_TOPICS_MAX {
        client.sleep_between(100, 2000).await;
        if client.world.is_stopping()
            || create(&mut client, &format!("idle-{number}"), 3, &[]).await.is_none()
        {
            return;
        }
    }
}

/// Retries FindCoordinator until `group` has a coordinator. The first such request makes the cluster create the
/// internal offsets topic.
pub async fn find_coordinator(client: &mut SimClient, group: &str) {
    while !client.world.is_stopping() && client.coordinator(group).await.is_none() {}
}

/// A simulated operator that deletes records, changes topic settings, and repeatedly creates and deletes a
/// topic.
#[derive(Debug)]
pub struct AdminOperator {
    client: SimClient,
    topic: TopicInfo,
    round: u64,
    /// The probability, in permille, that the operator performs an admin operation in one iteration of its
    /// loop.
    action_permille: u32,
}

impl AdminOperator {
    /// Creates an operator that administers `topic`, which other clients use, and a topic of its own.
    pub const fn new(client: SimClient, topic: TopicInfo) -> Self {
        Self { client, topic, round: 0, action_permille: 1000 }
    }

    /// Makes the operator perform an admin operation in each iteration of its loop only with a probability of
    /// `action_permille` in a thousand. By default, it performs one in every iteration.
    #[must_use]
    pub fn with_action_permille(self, action_permille: u32) -> Self {
        Self { action_permille, ..self }
    }

    /// Performs random admin operations until the run stops.
    pub async fn run(mut self) {
        while !self.client.world.is_stopping() {
            if self.action_permille == 1000 || self.client.rng.happens(self.action_permille) {
                self.run_random_operation().await;
            }
            self.client.sleep_between(20, 300).await;
        }
    }

    async fn run_random_operation(&mut self) {
        self.round += 1;
        match self.client.rng.below(4) {
            0 => self.delete_records().await,
            1 => self.configure().await,
            _ => {
                // A failure needs no handling: a lost response ends the round, and the next round continues
                // from the topic's current state.
                let _ = self.cycle_topic().await;
            }
        }
    }

    async fn delete_records(&mut self) {
        let partition = self.client.rng.below(self.topic.partitions as u64) as i32;
        let (offset, losses) = {
            let mut history = self.client.world.history();
            let partition_history = history.partition(self.topic.key(partition));
            let offset = self.client.rng.within(
                partition_history.removable_before as u64,
                partition_history.latest_offset.max(partition_history.removable_before) as u64,
            ) as i64;
            partition_history.removable_before = offset;
            (offset, history.losses)
        };
        let partitions = vec![DeleteRecordsPartition { partition_index: partition, offset }];
        let topics = vec![DeleteRecordsTopic { name: self.topic.name.clone(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 2000 };
        let leader = RequestTarget::Leader(self.topic.key(partition));
        let Some(response) = self.client.send(leader, &request).await else { return };
        let code = response.topics.first().and_then(|t| Some(t.partitions.first()?.error_code));
        self.client.invalidate_routes_on_error(code.unwrap_or_default());
        self.client.record(format_args!("delete records {partition} before {offset}: {code:?}"));
        if code == Some(ErrorCode::None) {
            self.record_deletion(partition, offset, losses);
            self.record_log_start(partition, offset, losses).await;
        }
        self.count_success(code);
    }

    fn record_deletion(&self, partition: i32, before: i64, losses: u64) {
        let mut history = self.client.world.history();
        if history.losses == losses {
            let partition_history = history.partition(self.topic.key(partition));
            partition_history.removed_before = partition_history.removed_before.max(before);
        }
    }

    /// Records in the history the leader epoch in which a successful DeleteRecords request for the offsets
    /// below `removed_before` is visible. DeleteRecords carries no leader epoch, so this method queries the log
    /// start offset to obtain one. Records nothing if the query fails or returns a smaller offset, or if a
    /// crash may have lost data since `losses` was read from `RunHistory::losses`.
    async fn record_log_start(&mut self, partition: i32, removed_before: i64, losses: u64) {
        let Some(start) = list_offset(&mut self.client, &self.topic, partition, EARLIEST).await else {
            return;
        };
        let mut history = self.client.world.history();
        if history.losses == losses && start.offset >= removed_before {
            history.partition(self.topic.key(partition)).record_log_start(start.leader_epoch, removed_before);
        }
    }

    async fn configure(&mut self) {
        let (name, value) = *self.client.rng.pick(&[
            ("segment.bytes", "1024"),
            ("segment.bytes", "3000"),
            ("flush.messages", "1"),
            ("flush.messages", "7"),
            ("segment.ms", "200"),
            ("segment.ms", "60000"),
            ("index.interval.bytes", "0"),
            ("index.interval.bytes", "500"),
        ]);
        let TopicInfo { name: topic, id, .. } = self.topic.clone();
        let key = (id, name.to_owned());
        {
            let mut history = self.client.world.history();
            history.settings.entry(key.clone()).or_default().unknown.insert(value.to_owned());
        }
        let Some(code) = configure(&mut self.client, (TOPIC_RESOURCE, &topic), &[(name, value)]).await else {
            return;
        };
        if code == ErrorCode::None {
            let mut history = self.client.world.history();
            let setting = history.settings.entry(key).or_default();
            setting.unknown.remove(value);
            setting.acked = Some(value.to_owned());
        }
        self.count_success(Some(code));
    }

    fn count_success(&self, code: Option<ErrorCode>) {
        if code == Some(ErrorCode::None) {
            self.client.world.history().totals.admin_requests += 1;
        }
    }

    /// Creates, writes to, reads and deletes the operator's own topic. Every call reuses the same topic name,
    /// to check that a new topic inherits nothing from a deleted one (O12). Returns `None` if a step fails.
    async fn cycle_topic(&mut self) -> Option<()> {
        let topic = create(&mut self.client, "comes-and-goes", 1, &[]).await?;
        let value = format!("round {}", self.round);
        let losses = self.client.world.history().losses;
        let offset = self.write(&topic, &value).await?;
        // A fetch of records from the object store returns only one block.
        let from = if self.client.world.store().is_some() { offset } else { 0 };
        self.read(&topic, from, losses, &value).await?;
        self.delete(&topic).await
    }

    async fn write(&mut self, topic: &TopicInfo, value: &str) -> Option<i64> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(highwater_broker::runtime::clock::Clock::wall(), None, Some(value.as_bytes()), &[]);
        // Any other record in this topic must come from an earlier topic with the same name (O12, O17).
        self.client.world.history().record_send(topic, value);
        let records = Some(builder.build().bytes().clone());
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 2000,
            topic_data: vec![TopicProduceData {
                name: topic.name.clone(),
                topic_id: topic.id,
                partition_data: vec![PartitionProduceData { index: 0, records }],
            }],
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Leader(topic.key(0)), &request).await?;
        let response = response.responses.first()?.partition_responses.first()?;
        self.client.invalidate_routes_on_error(response.error_code);
        (response.error_code == ErrorCode::None).then_some(response.base_offset)
    }

    async fn read(&mut self, topic: &TopicInfo, fetch_offset: i64, losses: u64, value: &str) -> Option<()> {
        let partition = FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let request = FetchRequest {
            max_wait_ms: 100,
            min_bytes: 1,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Leader(topic.key(0)), &request).await?;
        let data = response.responses.first()?.partitions.first()?;
        // A newly elected leader may not know the high watermark yet.
        if data.error_code.is_error() || data.high_watermark <= fetch_offset {
            self.client.invalidate_routes_on_error(data.error_code);
            return None;
        }
        let records = data.records.clone().unwrap_or_default();
        if records.is_empty() && self.client.world.store().is_some() {
            return None; // the record is already only in the store, and the store is slow
        }
        let is_present = records.windows(value.len()).any(|window| window == value.as_bytes());
        let mut history = self.client.world.history();
        if history.losses == losses && !is_present {
            let bytes = records.len();
            history.report_violation(
                "O1",
                format_args!("{value} was acknowledged by {} and is not among {bytes} bytes", topic.name),
            );
        }
        Some(())
    }

    async fn delete(&mut self, topic: &TopicInfo) -> Option<()> {
        let state = DeleteTopicState { name: None, topic_id: topic.id };
        let request = DeleteTopicsRequest { topics: vec![state], timeout_ms: 2000, ..Default::default() };
        let response = self.client.send(RequestTarget::Controller, &request).await?;
        let code = response.responses.first().map(|r| r.error_code);
        self.client.record(format_args!("delete {}: {code:?}", topic.name));
        self.count_success(code);
        if code == Some(ErrorCode::None) {
            self.client.world.history().deleted_topics.insert(topic.id);
            self.check_deleted(topic.id).await?;
        }
        Some(())
    }

    /// Checks that a topic no longer exists once its deletion was acknowledged (O12). Applies only to a
    /// single-node cluster, because other brokers learn of the deletion slightly later.
    async fn check_deleted(&mut self, id: Uuid) -> Option<()> {
        if self.client.world.hosts.len() > 1 {
            return Some(());
        }
        let topic = MetadataRequestTopic { topic_id: id, name: None };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Any, &request).await?;
        if response.topics.first()?.error_code == ErrorCode::None {
            self.client.world.history().report_violation("O12", "a topic still exists after its deletion");
        }
        Some(())
    }
}
