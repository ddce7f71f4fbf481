//! Helpers that run commands and clients against a source and a target cluster.

use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT, http_get_with_host};
use crate::cluster::harness::program_without_stdin;
use crate::launcher::{Background, run_to_exit};
use crate::retry::Retry;
use bytes::Bytes;
use highwater_client::messages::{
    ConsumerGroupHeartbeatRequest, FetchPartition, FetchRequest, FetchTopic, MetadataRequest,
    MetadataRequestTopic, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use highwater_client::{
    Cluster, ErrorCode, LeaderEpoch, NewRecord, PartitionIndex, TcpDial, Timestamp, TransactionOptions,
    TransactionalProducer,
};
use highwater_core::batch::{BatchHeader, HEADER_BYTES, complete_batches};
use serde_json::Value;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::time::SystemTime;

/// Configures a node with small internal topics, which are quick to create.
pub(super) fn with_test_settings(serve: Serve) -> Serve {
    serve
        .args(["--admin", "127.0.0.1:0"])
        .set("offsets.topic.num.partitions=1")
        .set("transaction.state.log.num.partitions=1")
        .set("group.initial.rebalance.delay.ms=0")
}

pub(super) fn start_broker() -> Broker {
    with_test_settings(Serve::ephemeral()).start()
}

pub(super) fn start_with_acls() -> Broker {
    let serve = with_test_settings(Serve::ephemeral()).set("authorizer.class.name=StandardAuthorizer");
    serve.set("allow.everyone.if.no.acl.found=true").start()
}

/// Returns the mirror status from the web UI's JSON API.
pub(super) fn web_ui_status(broker: &Broker) -> String {
    let admin = broker.ready_value("admin").unwrap();
    let (status, json) = http_get_with_host(admin.parse().unwrap(), admin, "/api/mirrors");
    assert_eq!(status, 200, "{json}");
    json
}

pub(super) fn numbers(range: Range<i32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

/// The exit code and output of a command.
pub(super) struct CommandOutput {
    pub(super) code: i32,
    pub(super) stdout: String,
    /// Standard output, and then standard error.
    pub(super) combined: String,
}

/// How a transaction ends.
#[derive(Clone, Copy)]
pub(super) enum TransactionEnd {
    Commit,
    Abort,
    Never,
}

/// Runs commands against one cluster.
pub(super) struct Operator {
    pub(super) address: String,
    variables: Vec<(&'static str, String)>,
}

impl Operator {
    pub(super) fn at(address: impl ToString) -> Self {
        Self { address: address.to_string(), variables: Vec::new() }
    }

    pub(super) fn with(mut self, variable: &'static str, value: impl ToString) -> Self {
        self.variables.push((variable, value.to_string()));
        self
    }

    fn command(&self, args: &str) -> Command {
        let mut command = program_without_stdin();
        command.args(args.split(' ')).env("HIGHWATER_BOOTSTRAP", &self.address).envs(self.variables.clone());
        command
    }

    pub(super) fn run(&self, args: &str, input: &str) -> CommandOutput {
        let output = run_to_exit(self.command(args), input.as_bytes());
        CommandOutput {
            code: output.code.unwrap(),
            combined: output.out.clone() + &output.err,
            stdout: output.out,
        }
    }

    pub(super) fn spawn(&self, args: &str) -> Background {
        Background::spawn(self.command(args).stdout(Stdio::null())).with_graceful_stop()
    }

    /// Returns the standard output of a command that must succeed.
    #[track_caller]
    pub(super) fn run_ok(&self, args: &str) -> String {
        let output = self.run(args, "");
        assert_eq!(output.code, 0, "{args}\n{}", output.combined);
        output.stdout
    }

    #[track_caller]
    pub(super) fn json(&self, args: &str) -> Value {
        serde_json::from_str(&self.run_ok(&format!("{args} --json"))).unwrap()
    }

    /// Asserts that a command exits with `code` and prints `part`. Returns its stdout and stderr.
    #[track_caller]
    pub(super) fn assert_output(&self, args: &str, code: i32, part: &str) -> String {
        let output = self.run(args, "");
        assert!(
            output.code == code && output.combined.contains(part),
            "{args}: {}, not {part:?}\n{}",
            output.code,
            output.combined
        );
        output.combined
    }

    /// Repeats a command until its output contains `part`.
    #[track_caller]
    pub(super) fn until(&self, args: &str, part: &str) -> String {
        eventually(part, || self.run(args, "").combined)
    }

    /// Waits until retention has deleted every record of `topic`. `consume` fails if retention deletes records
    /// while it reads, so this retries a failed command.
    #[track_caller]
    pub(super) fn until_empty(&self, topic: &str) {
        eventually("consumed []", || {
            let output = self.run(&format!("consume {topic}"), "");
            if output.code == 0 { format!("consumed [{}]", output.stdout) } else { output.combined }
        });
    }

    /// Produces the numbers in `range` with a new idempotent producer. Flags may follow the name in `topic`.
    #[track_caller]
    pub(super) fn produce(&self, topic: &str, range: Range<i32>) {
        let output = self.run(&format!("produce {topic}"), &numbers(range));
        assert_eq!(output.code, 0, "{}", output.combined);
    }

    /// Creates the mirror `old`, and waits for its first copy.
    #[track_caller]
    pub(super) fn mirror(&self, source: &Self) -> String {
        self.run_ok(&format!("mirror create old --from {} --interval 100ms --wait", source.address))
    }

    fn client(&self) -> Cluster<TcpDial> {
        Cluster::new(TcpDial::default(), &self.address, Default::default()).unwrap()
    }

    /// Requests the metadata of `topics` as a producer does, which creates the missing ones.
    pub(super) fn request_auto_creation(&self, topics: &[&str]) {
        let topic =
            |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
        let topics = Some(topics.iter().map(topic).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        block_on(async { self.client().send(&request).await.unwrap() });
    }

    /// Joins `group` with a member that subscribes to `topics`, which need not exist. The member stays until its
    /// session expires.
    pub(super) fn subscribe(&self, group: &str, topics: &[&str]) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(topics.iter().map(|name| (*name).to_owned()).collect()),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        block_on(async {
            let client = self.client();
            let coordinator = client.coordinator(group).await.unwrap();
            let response = client.send_to(coordinator, &request).await.unwrap();
            assert_eq!(response.error_code, ErrorCode::None);
        });
    }

    /// Requests the offset of `group` in partition 0 of `topic` once, as a consumer does, and returns the error code.
    pub(super) fn offset_fetch_error(&self, group: &str, topic: &str) -> ErrorCode {
        block_on(async {
            let client = self.client();
            let topic_id = client.topic(topic).await.unwrap().id;
            let topics = vec![OffsetFetchRequestTopics {
                name: topic.to_owned(),
                topic_id,
                partition_indexes: vec![0],
            }];
            let groups = vec![OffsetFetchRequestGroup {
                group_id: group.to_owned(),
                topics: Some(topics),
                ..Default::default()
            }];
            let coordinator = client.coordinator(group).await.unwrap();
            let request = OffsetFetchRequest { groups, ..Default::default() };
            client.send_to(coordinator, &request).await.unwrap().groups[0].error_code
        })
    }

    /// Writes one record to partition 0 in a transaction.
    pub(super) fn transact(&self, topic: &str, value: &'static str, end: TransactionEnd) {
        block_on(async {
            let options = TransactionOptions::of_id(value);
            let mut producer =
                TransactionalProducer::new(self.client(), Default::default(), options).await.unwrap();
            let mut transaction = producer.begin().await.unwrap();
            let timestamp =
                Timestamp(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap());
            let record = NewRecord { timestamp, value: Some(value.into()), ..NewRecord::default() };
            transaction
                .send(topic, Some(PartitionIndex(0)), record)
                .await
                .unwrap()
                .delivered()
                .await
                .unwrap();
            match end {
                TransactionEnd::Commit => transaction.commit().await.unwrap(),
                TransactionEnd::Abort => transaction.abort().await.unwrap(),
                TransactionEnd::Never => {}
            }
        });
    }

    /// Fetches the batches of a small partition, and clears their leader epochs.
    pub(super) fn batches(&self, topic: &str, partition: i32) -> Vec<(BatchHeader, Bytes)> {
        block_on(async {
            let client = self.client();
            let topic_id = client.topic(topic).await.unwrap().id;
            let (leader, _) = client.leader(topic, PartitionIndex(partition)).await.unwrap();
            let partitions =
                vec![FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() }];
            let topics = vec![FetchTopic { topic: topic.to_owned(), topic_id, partitions }];
            let mut response =
                client.send_to(leader, &FetchRequest { topics, ..Default::default() }).await.unwrap();
            let data = response.responses.remove(0).partitions.remove(0);
            assert_eq!(data.error_code, ErrorCode::None);
            let without_epoch = |(header, bytes): (BatchHeader, Bytes)| {
                (BatchHeader { leader_epoch: LeaderEpoch::NONE, ..header }, bytes.slice(HEADER_BYTES..))
            };
            complete_batches(data.records.unwrap_or_default()).map(without_epoch).collect()
        })
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

/// Calls `poll` until its result contains `part`.
#[track_caller]
pub(super) fn eventually(part: &str, poll: impl Fn() -> String) -> String {
    Retry::within(TEST_TIMEOUT).run(|| {
        let text = poll();
        if text.contains(part) { Ok(text) } else { Err(format!("{part:?} does not appear in\n{text}")) }
    })
}

/// Runs `test` with the operators of a new source and a new target.
pub(super) fn with_pair(start: fn() -> Broker, test: impl FnOnce(&Operator, &Operator)) {
    let source = start();
    let target = start();
    test(&Operator::at(source.address()), &Operator::at(target.address()));
}
