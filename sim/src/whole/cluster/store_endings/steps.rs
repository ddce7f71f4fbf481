//! The steps with which the endings write, read and configure a cluster, and check what it sends to the store.

use super::StoreRun;
use crate::shared::tier::StoredManifest;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::machine::SimMachine;
use crate::whole::store::monitor::{StoreVerb, StoreWrite};
use crate::whole::store::{RunStore, SimBucket};
use crate::whole::workload::admin;
use crate::whole::workload::tiers::{Ledger, RestoredReader, RestoredRecords, Retries};
use highwater_broker::tiering::Bucket;
use highwater_core::ids::Offset;
use highwater_core::metadata::resource_type::BROKER;
use highwater_core::tier::ManifestPointer;
use highwater_protocol::{ErrorCode, Request, messages as wire};
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::time::Duration;

/// The time between a node's last check of its permission and the write that relies on the check. Garbage
/// collection sends three more requests in between, which take at most 8 ms each.
const DELETION_GRACE: Duration = Duration::from_millis(60);

/// Like `DELETION_GRACE`, for a metadata backup, which a background worker encodes after the check.
const BACKUP_GRACE: Duration = Duration::from_millis(300);

/// The time within which a node notices a change of the store's owner. It reads the marker every 10 seconds.
pub(super) const NOTICE_MS_MAX: u64 = 15_000;

/// The resource that names the default settings of all brokers.
pub(super) const ALL_BROKERS: (i8, &str) = (BROKER, "");

impl StoreRun<'_> {
    pub(super) fn store(&self) -> &RunStore {
        self.cluster.world.store().expect("this step needs a cluster with a store")
    }

    pub(super) fn bucket(&self) -> SimBucket {
        self.store().bucket()
    }

    pub(super) fn client(&mut self) -> SimClient {
        SimClient::new(&self.cluster.world, self.rng.fork(), "store-operator")
    }

    /// Reports a violation of `oracle` unless `condition` holds.
    pub(super) fn check(
        &self,
        oracle: &'static str,
        condition: bool,
        description: impl Display,
    ) -> Option<()> {
        self.cluster.require(oracle, condition, description)
    }

    /// Checks that a restore has produced the `expected` value for `subject` (O75).
    pub(super) fn expect_equal<T: PartialEq + Debug>(
        &self,
        subject: &str,
        actual: &T,
        expected: &T,
    ) -> Option<()> {
        self.check("O75", actual == expected, format_args!("{subject}: {actual:?}, and not {expected:?}"))
    }

    /// Reports a violation of `oracle`, and returns `None`.
    pub(super) fn fail<T>(&self, oracle: &'static str, description: impl Display) -> Option<T> {
        self.cluster.world.history().report_violation(oracle, description);
        None
    }

    /// Runs `step` on the clients' host.
    pub(super) async fn run_client<T: Send + 'static>(
        &mut self,
        step: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        self.cluster.await_task(self.clients.spawn(step)).await?
    }

    /// Lets time pass until `condition` holds, for at most `timeout_ms`. Returns whether it holds.
    pub(super) async fn run_until(&mut self, timeout_ms: u64, condition: &dyn Fn(&Self) -> bool) -> bool {
        for _ in 0..timeout_ms / 20 {
            if condition(self) || self.cluster.world.is_stopping() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
            self.cluster.poll_nodes();
        }
        condition(self)
    }

    /// Whether the store handle of each running node satisfies `condition`.
    pub(super) fn all_nodes(&self, condition: impl Fn(&Bucket) -> bool) -> bool {
        self.cluster.machines.iter().filter_map(SimMachine::node).all(|node| condition(node.bucket()))
    }

    /// Waits until all running nodes may write to the store.
    pub(super) async fn await_write_permission(&mut self) -> Option<()> {
        let may_write =
            self.run_until(NOTICE_MS_MAX, &|run| run.all_nodes(|bucket| bucket.generation().is_some())).await;
        self.check("O88", may_write, "the cluster does not acquire its store")
    }

    /// Sends `request` to the controller until a response arrives.
    pub(super) async fn send<R: Request<Response: Send + 'static> + Send + Sync + 'static>(
        &mut self,
        request: R,
    ) -> Option<R::Response> {
        let mut client = self.client();
        self.run_client(async move {
            let mut retries = Retries::new("O88");
            loop {
                if let Some(response) = client.send(RequestTarget::Controller, &request).await {
                    return Some(response);
                }
                retries.wait(&mut client, "the controller does not respond").await?;
            }
        })
        .await
    }

    /// Changes the settings of a resource, and returns the controller's error code.
    pub(super) async fn try_configure(
        &mut self,
        (resource_type, name): (i8, &str),
        settings: &[(&str, &str)],
    ) -> Option<ErrorCode> {
        let configs =
            settings.iter().map(|(name, value)| wire::IncrementalAlterConfigsRequestAlterableConfig {
                name: (*name).to_owned(),
                config_operation: 0,
                value: Some((*value).to_owned()),
            });
        let resource = wire::IncrementalAlterConfigsRequestResource {
            resource_type,
            resource_name: name.to_owned(),
            configs: configs.collect(),
        };
        let request =
            wire::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        Some(self.send(request).await?.responses.pop()?.error_code)
    }

    /// Changes the settings of a resource, which must succeed.
    pub(super) async fn configure(&mut self, resource: (i8, &str), settings: &[(&str, &str)]) -> Option<()> {
        let code = self.try_configure(resource, settings).await?;
        self.check("O88", !code.is_error(), format_args!("{settings:?} of {resource:?} is rejected: {code}"))
    }

    /// Creates a topic with one partition, and writes `count` records to it.
    pub(super) async fn create_ledger(
        &mut self,
        name: &'static str,
        settings: &'static [(&'static str, &'static str)],
        count: usize,
    ) -> Option<Ledger> {
        let mut client = self.client();
        let topic =
            self.run_client(async move { admin::create(&mut client, name, 1, settings).await }).await?;
        let mut ledger = Ledger::new(topic);
        self.write(&mut ledger, count).await?;
        Some(ledger)
    }

    pub(super) async fn delete_topic(&mut self, topic: &TopicInfo) -> Option<()> {
        let topics = vec![wire::DeleteTopicState { name: None, topic_id: topic.id }];
        let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        let code = self.send(request).await?.responses.pop()?.error_code;
        // A repeated request no longer finds the topic.
        matches!(code, ErrorCode::None | ErrorCode::UnknownTopicId).then_some(())
    }

    pub(super) async fn write(&mut self, ledger: &mut Ledger, count: usize) -> Option<()> {
        self.write_paced(ledger, count, 0).await
    }

    /// Writes for longer than a delete delay of three seconds. Each upload supersedes a manifest, so garbage
    /// collection has work from now on for three more seconds.
    pub(super) async fn write_until_garbage_is_due(&mut self, ledger: &mut Ledger) -> Option<()> {
        self.write_paced(ledger, 35, 100).await
    }

    pub(super) async fn write_paced(
        &mut self,
        ledger: &mut Ledger,
        count: usize,
        pause_ms: u64,
    ) -> Option<()> {
        let mut client = self.client();
        let mut updated = ledger.clone();
        let writing = async move { updated.write(&mut client, count, pause_ms).await.map(|()| updated) };
        *ledger = self.run_client(writing).await?;
        Some(())
    }

    /// Checks that a consumer finds exactly the records of `ledger`, except for those that the loss of the
    /// offsets `lost` affects (O75). Returns what the consumer found.
    pub(super) async fn expect_records_except(
        &mut self,
        ledger: &Ledger,
        lost: &Range<i64>,
    ) -> Option<RestoredRecords> {
        let reader = RestoredReader::new(self.client());
        let found = self.run_client(reader.read(ledger.topic.clone(), 0)).await?;
        match ledger.find_difference(&found.values(), lost) {
            Some(difference) => self.fail("O75", difference),
            None => Some(found),
        }
    }

    pub(super) async fn expect_records(&mut self, ledger: &Ledger) -> Option<()> {
        self.expect_records_except(ledger, &(0..0)).await.map(drop)
    }

    /// Returns the model of the restored topic `name`, which must have the records of `ledger` before `end`.
    pub(super) async fn expect_copy(&mut self, ledger: &Ledger, name: &str, end: i64) -> Option<Ledger> {
        let copy = ledger.copy_as(self.cluster.current_topic(name)?, end);
        self.expect_records(&copy).await?;
        Some(copy)
    }

    pub(super) fn pointer_of(&self, ledger: &Ledger) -> Option<ManifestPointer> {
        self.cluster.newest_image()?.pointer(ledger.partition()).copied()
    }

    /// Waits until the records of `ledger` before `end` have left all disks.
    pub(super) async fn await_cold(&mut self, ledger: &Ledger, end: Offset) -> Option<()> {
        let is_cold = |run: &Self| {
            let nodes = run.cluster.machines.iter().filter_map(|machine| machine.node());
            let mut replicas = nodes.filter_map(|node| node.partition_table().get(ledger.partition()));
            replicas.all(|it| it.inspect(|replica, _| replica.local_start() >= end).unwrap_or(false))
        };
        let is_cold = self.run_until(10_000, &is_cold).await;
        self.check("O73", is_cold, "uploaded records stay on the disks")
    }

    /// Reads the manifest of `ledger` that the cluster's metadata name.
    pub(super) fn manifest_of(&self, ledger: &Ledger) -> Option<StoredManifest> {
        let pointer = self.pointer_of(ledger)?;
        match StoredManifest::read(&self.bucket().objects(), ledger.partition(), &pointer) {
            Ok(manifest) => Some(manifest),
            Err(reason) => self.fail("O72", reason),
        }
    }

    /// Checks that the cluster has sent no write for which `is_forbidden` holds (O86).
    pub(super) fn expect_no_write(
        &self,
        when: &str,
        is_forbidden: impl Fn(&StoreWrite) -> bool,
    ) -> Option<()> {
        match self.store().monitor.find_write(is_forbidden) {
            Some(write) => self.fail("O86", format_args!("the cluster sent {write:?} {when}")),
            None => Some(()),
        }
    }

    /// Checks that the cluster has deleted nothing since `fenced_at`, when the store began to forbid it.
    pub(super) fn expect_no_deletion_since(&self, fenced_at: Duration) -> Option<()> {
        self.expect_no_write(
            &format!("although the store has forbidden deletions since {fenced_at:?}"),
            |write| write.verb == StoreVerb::Delete && write.sent_at > fenced_at + DELETION_GRACE,
        )
    }

    /// Checks a cluster from which another one took the store at `fenced_at` (O86). It must keep accepting
    /// records, but delete nothing and write no backup. Once its nodes have noticed, they must write nothing at
    /// all, and report the problem.
    pub(super) async fn expect_fenced(&mut self, ledger: &mut Ledger, fenced_at: Duration) -> Option<()> {
        self.write(ledger, 5).await?;
        let is_reported = |bucket: &Bucket| bucket.generation().is_none() && bucket.is_failing();
        let has_noticed = self.run_until(NOTICE_MS_MAX, &|run| run.all_nodes(is_reported)).await;
        // A lease that is being released, or a contest, is the last write.
        self.cluster.run_for(500).await;
        let noticed_at = self.bucket().now();
        self.write(ledger, 10).await?;
        self.cluster.run_for(1500).await;
        self.expect_no_deletion_since(fenced_at)?;
        self.expect_no_write(&format!("although it lost the store at {fenced_at:?}"), |write| {
            let is_late_backup =
                write.name.starts_with("metadata/") && write.sent_at > fenced_at + BACKUP_GRACE;
            is_late_backup || write.sent_at > noticed_at
        })?;
        self.check("O86", has_noticed, "a node does not report that its cluster has lost the store")?;
        self.expect_backups_refused().await
    }
}
