//! Two clusters as their operator and their clients see them.

use crate::broker::harness::{Broker, PATIENCE, Serve, http_page_at};
use crate::cluster::harness::plain;
use crate::retry::Retry;
use bytes::Bytes;
use highwater_client::messages::{FetchPartition, FetchRequest, FetchTopic};
use highwater_client::{
    Cluster, ErrorCode, LeaderEpoch, NewRecord, PartitionIndex, TcpDial, Timestamp, TransactionOptions,
    TransactionalProducer,
};
use highwater_core::batch::{BatchHeader, HEADER_BYTES, complete_batches};
use serde_json::Value;
use std::io::Write;
use std::ops::Range;
use std::process::Stdio;
use std::time::SystemTime;

/// A node whose internal topics are small, and so quick to create.
pub(super) fn quick(serve: Serve) -> Serve {
    serve
        .args(["--admin", "127.0.0.1:0"])
        .set("offsets.topic.num.partitions=1")
        .set("transaction.state.log.num.partitions=1")
        .set("group.initial.rebalance.delay.ms=0")
}

pub(super) fn fresh() -> Broker {
    quick(Serve::ephemeral()).start()
}

pub(super) fn with_acls() -> Broker {
    let serve = quick(Serve::ephemeral()).set("authorizer.class.name=StandardAuthorizer");
    serve.set("allow.everyone.if.no.acl.found=true").start()
}

/// What the page shows of mirrors, in JSON.
pub(super) fn on_the_page(broker: &Broker) -> String {
    let admin = broker.told("admin").unwrap();
    let (status, json) = http_page_at(admin.parse().unwrap(), admin, "/api/mirrors");
    assert_eq!(status, 200, "{json}");
    json
}

pub(super) fn numbers(range: Range<i32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

/// How a command has ended.
pub(super) struct Ran {
    pub(super) code: i32,
    pub(super) out: String,
    /// Standard output, and then standard error.
    pub(super) said: String,
}

/// How a transaction ends.
#[derive(Clone, Copy)]
pub(super) enum End {
    Commit,
    Abort,
    Never,
}

/// A command that runs until this value is dropped.
pub(super) struct BackgroundCommand(std::process::Child);

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        // SIGTERM lets a consumer leave its group.
        let _ = std::process::Command::new("sh").args(["-c", &format!("kill {}", self.0.id())]).status();
        let _ = self.0.wait();
    }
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

    pub(super) fn run(&self, words: &str, input: &str) -> Ran {
        let mut command = plain();
        command.args(words.split(' ')).env("HIGHWATER_BOOTSTRAP", &self.address).envs(self.variables.clone());
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes()).unwrap();
        }
        let ran = child.wait_with_output().unwrap();
        let out = String::from_utf8(ran.stdout).unwrap();
        Ran {
            code: ran.status.code().unwrap(),
            said: out.clone() + &String::from_utf8(ran.stderr).unwrap(),
            out,
        }
    }

    pub(super) fn spawn(&self, words: &str) -> BackgroundCommand {
        let mut command = plain();
        command.args(words.split(' ')).env("HIGHWATER_BOOTSTRAP", &self.address).envs(self.variables.clone());
        BackgroundCommand(command.stdout(Stdio::null()).spawn().unwrap())
    }

    /// Returns the standard output of a command that must succeed.
    #[track_caller]
    pub(super) fn done(&self, words: &str) -> String {
        let ran = self.run(words, "");
        assert_eq!(ran.code, 0, "{words}\n{}", ran.said);
        ran.out
    }

    #[track_caller]
    pub(super) fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.done(&format!("{words} --json"))).unwrap()
    }

    /// Returns all that a command has said which must end with `code`, and say `part`.
    #[track_caller]
    pub(super) fn says(&self, words: &str, code: i32, part: &str) -> String {
        let ran = self.run(words, "");
        assert!(
            ran.code == code && ran.said.contains(part),
            "{words}: {}, not {part:?}\n{}",
            ran.code,
            ran.said
        );
        ran.said
    }

    /// Repeats a command until it says `part`.
    #[track_caller]
    pub(super) fn until(&self, words: &str, part: &str) -> String {
        eventually(part, || self.run(words, "").said)
    }

    /// Waits until retention has deleted every record of `topic`. `consume` fails if retention deletes records
    /// while it reads, so this retries a failed command.
    #[track_caller]
    pub(super) fn until_empty(&self, topic: &str) {
        eventually("consumed []", || {
            let ran = self.run(&format!("consume {topic}"), "");
            if ran.code == 0 { format!("consumed [{}]", ran.out) } else { ran.said }
        });
    }

    /// Sends the numbers by a new idempotent producer. Flags may follow the topic.
    #[track_caller]
    pub(super) fn produce(&self, topic: &str, range: Range<i32>) {
        let ran = self.run(&format!("produce {topic}"), &numbers(range));
        assert_eq!(ran.code, 0, "{}", ran.said);
    }

    /// Creates the mirror `old`, and waits for its first copy.
    #[track_caller]
    pub(super) fn mirror(&self, source: &Self) -> String {
        self.done(&format!("mirror create old --from {} --interval 100ms --wait", source.address))
    }

    fn client(&self) -> Cluster<TcpDial> {
        Cluster::new(TcpDial::default(), &self.address, Default::default()).unwrap()
    }

    /// Writes one record to partition 0 in a transaction.
    pub(super) fn transact(&self, topic: &str, value: &'static str, end: End) {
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
                End::Commit => transaction.commit().await.unwrap(),
                End::Abort => transaction.abort().await.unwrap(),
                End::Never => {}
            }
        });
    }

    /// The batches of a small partition as a consumer gets them, but without their leader epochs.
    pub(super) fn batches(&self, topic: &str, partition: i32) -> Vec<(BatchHeader, Bytes)> {
        block_on(async {
            let client = self.client();
            let topic_id = client.topic(topic).await.unwrap().id;
            let (leader, _) = client.leader(topic, PartitionIndex(partition)).await.unwrap();
            let partitions =
                vec![FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() }];
            let topics = vec![FetchTopic { topic: topic.to_owned(), topic_id, partitions }];
            let mut answer =
                client.send_to(leader, &FetchRequest { topics, ..Default::default() }).await.unwrap();
            let data = answer.responses.remove(0).partitions.remove(0);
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

/// Looks again until the text has `part`.
#[track_caller]
pub(super) fn eventually(part: &str, look: impl Fn() -> String) -> String {
    Retry::within(PATIENCE).run(|| {
        let text = look();
        if text.contains(part) { Ok(text) } else { Err(format!("{part:?} does not appear in\n{text}")) }
    })
}

/// Runs `test` with the operators of a new source and a new target.
pub(super) fn with_pair(start: fn() -> Broker, test: impl FnOnce(&Operator, &Operator)) {
    let source = start();
    let target = start();
    test(&Operator::at(source.address()), &Operator::at(target.address()));
}
