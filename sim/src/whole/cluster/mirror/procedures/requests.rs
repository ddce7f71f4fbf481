//! The requests with which a procedure changes topics, records, settings and ACLs in either cluster. Each waits
//! until all nodes of that cluster know its effect.

use super::super::history::{ClusterSide, MirrorPartition};
use super::session::OperatorSession;
use super::{Checked, Mismatch, RetryDeadline, check_equal};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::workload::admin;
use crate::whole::workload::reading::{EARLIEST, list_offset, read_from};
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::ids::Offset;
use highwater_core::security::{Acl, AclFilter};
use highwater_core::sorted::SortedMap;
use highwater_mirror::status::{CopyState, PartitionReport};
use highwater_protocol::{ErrorCode, Request, Uuid, messages as wire};

/// The codes of IncrementalAlterConfigs for setting and for removing a value.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The size of the value of each record that a procedure writes. A batch of 20 records fits the smallest segment.
const VALUE_BYTES: usize = 20;

/// Returns the first error among `codes`, if there is one.
pub(super) fn first_error(mut codes: impl Iterator<Item = ErrorCode>) -> ErrorCode {
    codes.find(|code| code.is_error()).unwrap_or(ErrorCode::None)
}

impl OperatorSession {
    /// Sends a request until `error_of` finds no retriable error in the response, and returns that response.
    async fn request<R: Request<Response: Send> + Sync>(
        &mut self,
        side: ClusterSide,
        target: RequestTarget<'_>,
        request: &R,
        error_of: fn(&R::Response) -> ErrorCode,
    ) -> Checked<R::Response> {
        let deadline = RetryDeadline::start();
        loop {
            let response = Box::pin(self.client(side).send(target, request)).await;
            let code = response.as_ref().map(error_of);
            if let Some(response) = response
                && !error_of(&response).is_retriable()
            {
                self.image(side).await;
                return Ok(response);
            }
            self.client(side).invalidate_routes();
            deadline.back_off(format!("{} returns {code:?}", R::KEY)).await?;
        }
    }

    /// Sends a request that must succeed, and retries it after retriable errors.
    pub(super) async fn execute<R: Request<Response: Send> + Sync>(
        &mut self,
        side: ClusterSide,
        target: RequestTarget<'_>,
        request: &R,
        error_of: fn(&R::Response) -> ErrorCode,
    ) -> Checked<R::Response> {
        let response = self.request(side, target, request, error_of).await?;
        check_equal(&format!("the result of {}", R::KEY), error_of(&response), ErrorCode::None)?;
        Ok(response)
    }

    pub(super) async fn topic(&self, side: ClusterSide, name: &str) -> Checked<TopicInfo> {
        let image = self.image(side).await;
        let topic = image.topic(name).ok_or_else(|| Mismatch(format!("{side:?} has no topic {name}")))?;
        Ok(TopicInfo { name: name.to_owned(), id: Uuid(topic.id.0), partitions: topic.partition_count() })
    }

    /// Returns the names of the target's topics that belong to the mirror.
    pub(super) async fn mirror_topics(&self) -> Vec<String> {
        let image = self.image(ClusterSide::Target).await;
        let is_own = |id| image.mirrors().topic(id).is_some_and(|copy| copy.mirror == self.name);
        image.topics().filter(|topic| is_own(topic.id)).map(|topic| topic.name.to_string()).collect()
    }

    pub(super) async fn create_topic(
        &mut self,
        side: ClusterSide,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Checked {
        self.record_step(&format!("{side:?}: create {name}"));
        Box::pin(admin::create(self.client(side), name, partitions, settings)).await;
        self.topic(side, name).await.map(drop)
    }

    pub(super) async fn delete_topic(&mut self, side: ClusterSide, name: &str) -> Checked {
        self.record_step(&format!("{side:?}: delete {name}"));
        let topics = vec![wire::DeleteTopicState { name: None, topic_id: self.topic(side, name).await?.id }];
        let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.execute(side, RequestTarget::Controller, &request, |it| it.responses[0].error_code)
            .await
            .map(drop)
    }

    /// Tries to set a setting of a topic, group or broker, or to remove it if `value` is `None`. Returns the
    /// controller's verdict.
    pub(super) async fn try_configure(
        &mut self,
        side: ClusterSide,
        (resource_type, resource): (i8, &str),
        name: &str,
        value: Option<&str>,
    ) -> Checked<ErrorCode> {
        self.record_step(&format!("{side:?}: set {name} of '{resource}' to {value:?}"));
        let configs = vec![wire::IncrementalAlterConfigsRequestAlterableConfig {
            name: name.to_owned(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(str::to_owned),
        }];
        let resource_name = resource.to_owned();
        let resources =
            vec![wire::IncrementalAlterConfigsRequestResource { resource_type, resource_name, configs }];
        let request = wire::IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response =
            self.request(side, RequestTarget::Controller, &request, |it| it.responses[0].error_code).await?;
        Ok(response.responses[0].error_code)
    }

    pub(super) async fn configure(
        &mut self,
        side: ClusterSide,
        resource: (i8, &str),
        name: &str,
        value: Option<&str>,
    ) -> Checked {
        check_equal("the result", self.try_configure(side, resource, name, value).await?, ErrorCode::None)
    }

    pub(super) async fn alter_quota(
        &mut self,
        side: ClusterSide,
        request: wire::AlterClientQuotasRequest,
    ) -> Checked {
        self.record_step(&format!("{side:?}: {:?}", request.entries));
        self.execute(side, RequestTarget::Controller, &request, |it| it.entries[0].error_code).await.map(drop)
    }

    /// Creates ACLs in one request. Those that it creates in the target become part of the model.
    pub(super) async fn add_acls(&mut self, side: ClusterSide, acls: &[Acl]) -> Checked {
        self.record_step(&format!("{side:?}: add {:?}", Vec::from_iter(acls.iter().map(Acl::to_string))));
        if side == ClusterSide::Target {
            self.acls.extend(acls.iter().cloned());
        }
        let request = wire::CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() };
        let error_of = |it: &wire::CreateAclsResponse| first_error(it.results.iter().map(|it| it.error_code));
        self.execute(side, RequestTarget::Controller, &request, error_of).await.map(drop)
    }

    /// Deletes ACLs in one request. Those that it deletes in the target also leave the model.
    pub(super) async fn remove_acls(&mut self, side: ClusterSide, acls: &[Acl]) -> Checked {
        self.record_step(&format!("{side:?}: remove {:?}", Vec::from_iter(acls.iter().map(Acl::to_string))));
        if side == ClusterSide::Target {
            self.acls.retain(|acl| !acls.contains(acl));
        }
        let request =
            wire::DeleteAclsRequest { filters: acls.iter().map(AclFilter::delete_exactly).collect() };
        let error_of =
            |it: &wire::DeleteAclsResponse| first_error(it.filter_results.iter().map(|it| it.error_code));
        self.execute(side, RequestTarget::Controller, &request, error_of).await.map(drop)
    }

    /// Writes `count` records with one key to the source, in one batch, and adds them to the model.
    pub(super) async fn write(&mut self, (name, index): MirrorPartition, count: usize) -> Checked {
        self.record_step(&format!("write {count} records to {name} {index}"));
        let topic = self.topic(ClusterSide::Source, name).await?;
        let rng = &mut self.client(ClusterSide::Source).rng;
        let values =
            Vec::from_iter((0..count).map(|_| Bytes::from(format!("{:.<VALUE_BYTES$}", rng.next_u64()))));
        let mut builder = BatchBuilder::new(Codec::None);
        for value in &values {
            builder.push(Clock::wall(), Some(b"key"), Some(value), &[]);
        }
        let partition_data =
            vec![wire::PartitionProduceData { index, records: Some(builder.build().bytes().clone()) }];
        let topic_data =
            vec![wire::TopicProduceData { name: name.to_owned(), topic_id: topic.id, partition_data }];
        let request = wire::ProduceRequest { acks: -1, timeout_ms: 2000, topic_data, transactional_id: None };
        let error_of = |it: &wire::ProduceResponse| it.responses[0].partition_responses[0].error_code;
        let leader = RequestTarget::Leader(topic.key(index));
        let response = self.execute(ClusterSide::Source, leader, &request, error_of).await?;
        let base_offset = response.responses[0].partition_responses[0].base_offset;
        let log = self.logs.entry((name, index)).or_default();
        log.records.extend((base_offset..).zip(values));
        log.end = base_offset + count as i64;
        Ok(())
    }

    /// Deletes all records of a partition at the source. Does not change the model.
    pub(super) async fn delete_records(&mut self, (name, partition_index): MirrorPartition) -> Checked {
        self.record_step(&format!("delete the records of {name} {partition_index}"));
        let leader = RequestTarget::Leader(self.topic(ClusterSide::Source, name).await?.key(partition_index));
        let offset = self.logs[&(name, partition_index)].end;
        let partitions = vec![wire::DeleteRecordsPartition { partition_index, offset }];
        let topics = vec![wire::DeleteRecordsTopic { name: name.to_owned(), partitions }];
        let request = wire::DeleteRecordsRequest { topics, timeout_ms: 2000 };
        self.execute(ClusterSide::Source, leader, &request, |it| it.topics[0].partitions[0].error_code)
            .await
            .map(drop)
    }

    /// Waits until all partitions of a topic report that they have the model's end and no lag. Returns the report
    /// of the first partition.
    pub(super) async fn await_caught_up(&mut self, name: &'static str) -> Checked<PartitionReport> {
        let logs = self.logs.iter().filter(|(partition, _)| partition.0 == name);
        let ends = SortedMap::from_iter(logs.map(|(partition, log)| (partition.1, log.end)));
        let has_caught_up = |report: &PartitionReport| {
            let end = ends.get(&report.partition.partition.0).copied().unwrap_or(0);
            report.state == CopyState::Copying
                && report.committed == Some(Offset(end))
                && report.lag_records() == Some(0)
                && report.lag_ms(Clock::wall()) == Some(0)
                && !report.has_later_start()
        };
        self.await_reports(name, &has_caught_up).await
    }

    /// Like `await_caught_up`, and also checks the records of the first partition.
    pub(super) async fn await_copy(&mut self, name: &'static str) -> Checked<PartitionReport> {
        let report = self.await_caught_up(name).await?;
        self.check_records(name).await?;
        Ok(report)
    }

    /// Checks that the first partition of a topic has exactly the model's records in the target.
    pub(super) async fn check_records(&mut self, name: &'static str) -> Checked {
        let actual = self.read(ClusterSide::Target, name).await?;
        let expected = &self.logs.entry((name, 0)).or_default().records;
        check_equal("the copied offsets", Vec::from_iter(actual.keys()), Vec::from_iter(expected.keys()))?;
        check_equal("the copied records", &actual, expected)
    }

    /// Returns all records of the first partition of a topic.
    pub(super) async fn read(&mut self, side: ClusterSide, name: &str) -> Checked<SortedMap<i64, Bytes>> {
        let topic = self.topic(side, name).await?;
        let deadline = RetryDeadline::start();
        loop {
            if let Some(records) = Box::pin(self.try_read(side, &topic)).await {
                return Ok(records);
            }
            deadline.back_off(format!("{side:?}: {name} cannot be read")).await?;
        }
    }

    async fn try_read(&mut self, side: ClusterSide, topic: &TopicInfo) -> Option<SortedMap<i64, Bytes>> {
        let client = self.client(side);
        let mut position = list_offset(client, topic, 0, EARLIEST).await?.offset;
        let mut records = SortedMap::new();
        loop {
            let fetched = read_from(client, topic, 0, position).await?;
            client.check_success(fetched.code)?;
            let Some(last) = fetched.records.last() else { return Some(records) };
            position = last.offset.0 + 1;
            records.extend(fetched.records.into_iter().map(|it| (it.offset.0, it.value.unwrap_or_default())));
        }
    }
}
