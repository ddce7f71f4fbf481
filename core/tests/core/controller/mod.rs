//! Tests the controller through its public interface: each test submits requests, and checks the planned
//! records, the responses and the resulting metadata image. This module holds the shared harness.

use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId};
use highwater_core::metadata::peer::RegisterBroker;
use highwater_core::metadata::{
    BrokerRegistrationAttempt, Controller, DescribeContext, Endpoint, FORMAT_FEATURE, FORMAT_NEWEST,
    FeatureRange, MetadataImage, Plan, PlanContext, Record, describe_client_quotas, describe_cluster,
    describe_configs, describe_metadata, describe_partitions_page, list_config_resources,
};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};
use proptest::prelude::*;

// The guard tests (sim/tests/guards/) also compile this module, and need only the submodules that they refer
// to.
#[cfg(not(sim))]
mod agreement;
pub(crate) mod cluster;
#[cfg(not(sim))]
mod describe;
#[cfg(not(sim))]
mod details;
#[cfg(not(sim))]
mod disks;
pub(crate) mod failures;
#[cfg(not(sim))]
mod features;
pub(crate) mod healing;
#[cfg(not(sim))]
mod lifecycle;
pub(crate) mod log_ends;
#[cfg(not(sim))]
mod pointers;
#[cfg(not(sim))]
mod schemas_topic;
#[cfg(not(sim))]
mod settings;
#[cfg(not(sim))]
mod tiering_settings;
#[cfg(not(sim))]
mod topics;

/// A controller under test, with the static settings of its node. Its methods commit the metadata records of
/// each request immediately. `new` also registers one broker.
struct ControllerHarness {
    controller: Controller,
    static_config: ConfigMap,
    topics_created: u8,
}

const NODE: BrokerId = BrokerId(1);

impl ControllerHarness {
    fn new(static_config: &[(&str, &str)]) -> Self {
        let static_config = static_config.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let mut harness = Self { controller: Controller::default(), static_config, topics_created: 0 };
        let cluster = harness.controller.plan_cluster("cluster", &[(FORMAT_FEATURE, FORMAT_NEWEST)]);
        harness.commit(cluster);
        harness.register(1, [1; 16], false);
        harness
    }

    fn commit<R>(&mut self, plan: Plan<R>) -> R {
        if !plan.records.is_empty() {
            let end = self.controller.on_appended(plan.records);
            assert!(self.controller.on_committed(end).is_some());
        }
        self.controller.assert_invariants();
        plan.response
    }

    fn register(&mut self, id: i32, incarnation: [u8; 16], after_unclean_stop: bool) -> BrokerEpoch {
        let endpoints = vec![
            Endpoint { listener: "PLAINTEXT".into(), host: format!("b{id}"), port: 9092 },
            Endpoint { listener: "OUT".into(), host: format!("out{id}"), port: 1 },
        ];
        let id = BrokerId(id);
        let before = self.image().broker(id).map(|registration| registration.epoch);
        let clean_shutdown_epoch = before.filter(|_| !after_unclean_stop);
        let request = RegisterBroker {
            directory_id: [1; 16],
            endpoints,
            rack: None,
            features: Vec::new(),
            clean_shutdown_epoch,
        };
        let registration = BrokerRegistrationAttempt { id, incarnation, request };
        let plan = self.controller.plan_register_only_broker(&registration);
        self.commit(plan)
    }

    fn context(&self) -> PlanContext<'_> {
        PlanContext { node: NODE, static_config: &self.static_config }
    }

    fn create(&mut self, request: CreateTopicsRequest) -> Vec<CreatableTopicResult> {
        let ids: Vec<_> = (0..request.topics.len())
            .map(|_| {
                self.topics_created += 1;
                TopicId([self.topics_created; 16])
            })
            .collect();
        let plan = self.controller.plan_create_topics(self.context(), &request, &ids);
        self.commit(plan).topics
    }

    fn create_one(&mut self, topic: CreatableTopic) -> CreatableTopicResult {
        self.create(CreateTopicsRequest { topics: vec![topic], ..Default::default() }).remove(0)
    }

    fn alter(
        &mut self,
        kind: i8,
        name: &str,
        changes: &[(&str, i8, Option<&str>)],
    ) -> (ErrorCode, Option<String>) {
        let configs = changes
            .iter()
            .map(|(name, operation, value)| IncrementalAlterConfigsRequestAlterableConfig {
                name: (*name).into(),
                config_operation: *operation,
                value: value.map(Into::into),
            })
            .collect();
        let resource = IncrementalAlterConfigsRequestResource {
            resource_type: kind,
            resource_name: name.into(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let plan = self.controller.plan_incremental_alter_configs(self.context(), &request);
        let mut response = self.commit(plan);
        let result = response.responses.remove(0);
        (result.error_code, result.error_message)
    }

    fn image(&self) -> &MetadataImage {
        self.controller.image()
    }

    fn describe_context<'a>(&'a self, listener: &'a str) -> DescribeContext<'a> {
        DescribeContext { listener, node: NODE, static_config: &self.static_config, controller: Some(NODE) }
    }

    fn describe(&self, kind: i8, name: &str) -> DescribeConfigsResult {
        let resource = DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            include_synonyms: true,
            include_documentation: true,
        };
        describe_configs(self.image(), self.describe_context("PLAINTEXT"), &ConfigMap::new(), &request)
            .results
            .remove(0)
    }

    /// Returns the value and the config source of `setting`, as DescribeConfigs reports them for the resource
    /// `name` of resource type `kind`. Panics if the response lacks the setting.
    fn setting(&self, kind: i8, name: &str, setting: &str) -> (Option<String>, i8) {
        let described = self.describe(kind, name);
        let entry = described.configs.into_iter().find(|config| config.name == setting);
        entry.map(|entry| (entry.value, entry.config_source)).expect("the setting is described")
    }
}

fn topic(name: &str, partitions: i32, factor: i16) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: factor,
        ..Default::default()
    }
}

fn with_config(mut topic: CreatableTopic, name: &str, value: Option<&str>) -> CreatableTopic {
    topic.configs.push(CreatableTopicConfig { name: name.into(), value: value.map(Into::into) });
    topic
}

fn assigned(name: &str, replicas: &[(i32, &[i32])]) -> CreatableTopic {
    let assignments = replicas.iter().map(|(partition_index, brokers)| CreatableReplicaAssignment {
        partition_index: *partition_index,
        broker_ids: brokers.to_vec(),
    });
    CreatableTopic { assignments: assignments.collect(), ..topic(name, -1, -1) }
}

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;
