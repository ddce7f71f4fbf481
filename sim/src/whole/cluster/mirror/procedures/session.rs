//! The operator of a procedure: its mirror commands, and its model of what the target must have.

use super::super::history::{ClusterSide, MigrationContext, MirrorPartition};
use super::super::policies::{acl_difference, acls_of, migration_quota_request};
use super::super::{TOPICS, operator};
use super::findings::{ExpectedFindings, matches_pattern};
use super::{Checked, Mismatch, NodeAction, PendingAction, RetryDeadline, check_equal};
use crate::whole::client::{RequestTarget, SimClient};
use crate::whole::workload::admin;
use bytes::Bytes;
use highwater_client::ClientError;
use highwater_core::metadata::{MetadataImage, Mirror, MirrorOptions};
use highwater_core::security::Acl;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::finding::FindingVerdict;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest, MirrorScope};
use highwater_mirror::status::{CopyState, MirrorStatus, PartitionReport};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The time in which coordinators load their logs, and in which the controller repeats a periodic comparison
/// that failed meanwhile.
const SETTLING_TIME: Duration = Duration::from_millis(700);

/// The length at which the trace and violations abbreviate a step.
const STEP_CHARS_MAX: usize = 200;

/// The records that the copy of one partition must have.
#[derive(Debug, Default)]
pub(super) struct ExpectedLog {
    pub(super) records: SortedMap<i64, Bytes>,
    pub(super) end: i64,
}

/// The controller's final response to a command: its reply, or the message of its refusal.
type CommandOutcome = Result<MirrorControlReply, Refusal>;

#[derive(Debug)]
struct Refusal(String);

pub(super) struct OperatorSession {
    pub(super) migration: Arc<MigrationContext>,
    source: SimClient,
    target: SimClient,
    pending_action: PendingAction,
    /// Whether the target keeps its quorum while any one node is stopped.
    pub(super) can_stop_node: bool,
    stopped_node: Option<i32>,
    /// The probability, in permille, that the target's controller crashes during `verify`.
    pub(super) crash_permille: u32,
    /// The latest command or change, for the description of a violation.
    pub(super) last_step: String,
    /// The name of the mirror to which commands apply.
    pub(super) name: &'static str,
    /// The definition that `define` sends.
    pub(super) mirror: Mirror,
    /// The options that `define` sends.
    pub(super) options: MirrorOptions,
    pub(super) findings: ExpectedFindings,
    /// All ACLs that the target must have.
    pub(super) acls: SortedSet<Acl>,
    pub(super) logs: SortedMap<MirrorPartition, ExpectedLog>,
}

impl OperatorSession {
    pub(super) fn new(
        migration: Arc<MigrationContext>,
        [source, target]: [SimClient; 2],
        pending_action: PendingAction,
    ) -> Self {
        Self {
            mirror: operator::definition(&source.world, ""),
            migration,
            source,
            target,
            pending_action,
            can_stop_node: false,
            stopped_node: None,
            crash_permille: 60,
            last_step: String::new(),
            name: "",
            options: MirrorOptions::default(),
            findings: ExpectedFindings::default(),
            acls: SortedSet::new(),
            logs: SortedMap::new(),
        }
    }

    /// Returns a second session for the same mirror, with its own connections.
    pub(super) fn fork(&mut self) -> Self {
        let clients = [&mut self.source, &mut self.target]
            .map(|client| SimClient::new(&client.world, client.rng.fork(), "colleague"));
        Self { name: self.name, ..Self::new(self.migration.clone(), clients, self.pending_action.clone()) }
    }

    pub(super) const fn client(&mut self, side: ClusterSide) -> &mut SimClient {
        match side {
            ClusterSide::Source => &mut self.source,
            ClusterSide::Target => &mut self.target,
        }
    }

    pub(super) fn record_step(&mut self, step: &str) {
        self.last_step = step.chars().take(STEP_CHARS_MAX).collect();
        self.target.world.record_key_event(&self.last_step);
    }

    /// Deletes the mirrors, history and ACLs of earlier phases, and ensures that both clusters have coordinators.
    pub(super) async fn reset_clusters(&mut self) -> Checked {
        for (name, _) in self.image(ClusterSide::Target).await.mirrors().iter() {
            self.command(MirrorControlRequest::Delete { name: name.to_owned(), delete_topics: true }).await?;
        }
        if self.migration.features.has_migration {
            self.remove_migration().await?;
        }
        for side in [ClusterSide::Source, ClusterSide::Target] {
            let acls = Vec::from_iter(acls_of(&*self.image(side).await));
            if side == ClusterSide::Target && !self.migration.features.has_authorizer(side) {
                // Only an authorizer can delete the ACLs that the migration has copied, so they must stay.
                self.acls.extend(acls);
                self.findings.tolerate("This ACL applies to copied topics");
                self.findings.tolerate("Only this cluster has these ACLs");
            } else if !acls.is_empty() {
                self.remove_acls(side, &acls).await?;
            }
            admin::find_coordinator(self.client(side), "any").await;
        }
        self.forget_source().await?;
        sleep(SETTLING_TIME).await;
        Ok(())
    }

    /// Removes the migration's promoted topics and its quota. Even after `mirror forget`, they would make the next mirror
    /// withhold changes that the models of the procedures expect.
    async fn remove_migration(&mut self) -> Checked {
        for topic in TOPICS {
            if self.image(ClusterSide::Target).await.topic(topic).is_some() {
                self.delete_topic(ClusterSide::Target, topic).await?;
            }
        }
        for side in [ClusterSide::Source, ClusterSide::Target] {
            self.alter_quota(side, migration_quota_request(None)).await?;
        }
        Ok(())
    }

    pub(super) async fn source_cluster_id(&self) -> String {
        self.image(ClusterSide::Source).await.cluster_id().unwrap_or_default().to_owned()
    }

    /// Waits until the controller has stopped repeating the first comparison of a mirror that has caught up.
    pub(super) async fn await_idle_mirror(&self) {
        sleep(SETTLING_TIME).await;
    }

    /// Deletes what the target remembers of the source's deleted mirrors.
    pub(super) async fn forget_source(&mut self) -> Checked {
        let cluster_id = self.source_cluster_id().await;
        match self.send(&MirrorControlRequest::Forget { cluster_id, execute: true }).await? {
            Err(Refusal(message)) if !message.contains("has no history") => Err(Mismatch(message)),
            _ => {
                self.image(ClusterSide::Target).await;
                Ok(())
            }
        }
    }

    /// Has the driver perform `action`, and waits until the target has recovered from it.
    pub(super) async fn act(&mut self, action: NodeAction) {
        self.record_step(&format!("{action:?}"));
        *self.pending_action.lock() = Some(action);
        while self.pending_action.lock().is_some() {
            sleep(Duration::from_millis(10)).await;
        }
        self.stopped_node = if let NodeAction::Stop(id) = action { Some(id) } else { None };
        self.target.invalidate_routes();
        sleep(SETTLING_TIME).await;
    }

    /// Returns a cluster's newest metadata, once all its running nodes have applied them.
    pub(super) async fn image(&self, side: ClusterSide) -> Arc<MetadataImage> {
        let images = || {
            let nodes = self.migration.world(side).history().nodes.clone();
            let running =
                nodes.iter().filter(|(id, _)| side == ClusterSide::Source || Some(**id) != self.stopped_node);
            Vec::from_iter(running.filter_map(|(_, node)| Some(node.upgrade()?.image())))
        };
        let newest = images().into_iter().max_by_key(|image| image.offset()).unwrap_or_default();
        while images().iter().any(|image| image.offset() < newest.offset()) {
            sleep(Duration::from_millis(5)).await;
        }
        newest
    }

    async fn send(&mut self, command: &MirrorControlRequest) -> Checked<CommandOutcome> {
        if !matches!(command, MirrorControlRequest::Status { .. } | MirrorControlRequest::Compare { .. }) {
            self.record_step(&format!("{command:?}"));
        }
        let deadline = RetryDeadline::start();
        loop {
            let mut reason = "no node is reachable".to_owned();
            if let Some(connection) = Box::pin(self.target.connection(RequestTarget::Any)).await {
                match Box::pin(highwater_mirror_link::send_command(&connection, command)).await {
                    Ok(reply) => return Ok(Ok(reply)),
                    Err(ClientError::Kafka(code, message)) if !code.is_retriable() => {
                        return Ok(Err(Refusal(message.unwrap_or_default())));
                    }
                    Err(error) => reason = error.to_string(),
                }
            }
            deadline.back_off(reason).await?;
        }
    }

    /// Sends a command that must succeed, and waits until all of the target's nodes know its effects.
    pub(super) async fn command(&mut self, command: MirrorControlRequest) -> Checked<MirrorControlReply> {
        match self.send(&command).await? {
            Ok(reply) => {
                self.image(ClusterSide::Target).await;
                Ok(reply)
            }
            Err(Refusal(message)) => Err(Mismatch(format!("the command is refused: {message}"))),
        }
    }

    /// Sends a command that must succeed with notes that match `pattern`.
    pub(super) async fn command_with_note(
        &mut self,
        command: MirrorControlRequest,
        pattern: &str,
    ) -> Checked {
        match self.command(command).await? {
            MirrorControlReply::Done(notes) if matches_pattern(&notes.join(" "), pattern) => Ok(()),
            reply => Err(Mismatch(format!("the reply is {reply:?}, which lacks {pattern:?}"))),
        }
    }

    /// Sends a command that must be refused with a message that matches `pattern`, and must change no mirror.
    /// Repeats a promotion while it waits.
    pub(super) async fn expect_refusal(&mut self, command: MirrorControlRequest, pattern: &str) -> Checked {
        let before = summarize_mirrors(&*self.image(ClusterSide::Target).await);
        let deadline = RetryDeadline::start();
        loop {
            match self.send(&command).await? {
                Err(Refusal(message)) if matches_pattern(&message, pattern) => break,
                Ok(MirrorControlReply::Waiting(reasons)) => {
                    deadline.back_off(format!("the promotion waits: {reasons:?}")).await?;
                }
                other => {
                    return Err(Mismatch(format!("the result is {other:?}, not a refusal with {pattern:?}")));
                }
            }
        }
        let after = summarize_mirrors(&*self.image(ClusterSide::Target).await);
        check_equal("the mirrors after a refusal", after, before)
    }

    /// Makes the following commands apply to the mirror `name`, whose topics and groups begin with that name.
    /// Does not create the mirror.
    pub(super) fn select_mirror(&mut self, name: &'static str) {
        self.name = name;
        self.mirror = operator::definition(&self.source.world, &format!("{name}-.*"));
        self.options = MirrorOptions::default();
    }

    pub(super) fn define_command(&self) -> MirrorControlRequest {
        MirrorControlRequest::Define {
            name: self.name.to_owned(),
            mirror: Box::new(self.mirror.clone()),
            options: Box::new(self.options.clone()),
        }
    }

    /// Creates the mirror, or gives it the current `mirror` and `options`.
    pub(super) async fn define(&mut self) -> Checked {
        self.command(self.define_command()).await.map(drop)
    }

    /// Returns the scope of `topics`, or of the entire mirror if `topics` is empty.
    pub(super) fn scope(&self, topics: &[&str]) -> MirrorScope {
        MirrorScope { mirror: self.name.to_owned(), ..operator::scope(topics) }
    }

    /// Pauses the mirror, and waits until no leader copies.
    pub(super) async fn pause(&mut self) -> Checked {
        self.command(MirrorControlRequest::Pause(self.scope(&[]))).await?;
        for topic in self.status().await?.topics.iter().filter(|topic| !topic.phase.is_writable()) {
            self.await_reports(&topic.name, &|report| report.state == CopyState::Paused).await?;
        }
        Ok(())
    }

    pub(super) fn resume_command(&self) -> MirrorControlRequest {
        MirrorControlRequest::Resume { scope: self.scope(&[]), truncate: false }
    }

    pub(super) async fn resume(&mut self) -> Checked {
        self.command(self.resume_command()).await.map(drop)
    }

    pub(super) fn promote_command(&self, topics: &[&str]) -> MirrorControlRequest {
        MirrorControlRequest::Promote { scope: self.scope(topics), fence_source: false }
    }

    /// Repeats a promotion while it waits, and checks the names of the promoted topics.
    pub(super) async fn complete_promotion(
        &mut self,
        command: MirrorControlRequest,
        topics: &[&str],
    ) -> Checked {
        let deadline = RetryDeadline::start();
        loop {
            match self.command(command.clone()).await? {
                MirrorControlReply::Promoted(names) => {
                    return check_equal("the promoted topics", names, topics);
                }
                reply => deadline.back_off(format!("{reply:?}")).await?,
            }
        }
    }

    pub(super) async fn promote(&mut self, topics: &[&str]) -> Checked {
        self.complete_promotion(self.promote_command(topics), topics).await
    }

    pub(super) fn delete_command(&self) -> MirrorControlRequest {
        MirrorControlRequest::Delete { name: self.name.to_owned(), delete_topics: true }
    }

    async fn query(&mut self, command: MirrorControlRequest) -> Checked<MirrorStatus> {
        match self.command(command).await? {
            MirrorControlReply::Status(mut statuses) if statuses.len() == 1 => Ok(statuses.remove(0)),
            reply => Err(Mismatch(format!("the reply is {reply:?}, not one status"))),
        }
    }

    pub(super) async fn status(&mut self) -> Checked<MirrorStatus> {
        self.query(MirrorControlRequest::Status { name: Some(self.name.to_owned()) }).await
    }

    /// Has the controller compare the clusters once.
    pub(super) async fn compare(&mut self) -> Checked<MirrorStatus> {
        let nonce = self.target.rng.next_u64();
        self.query(MirrorControlRequest::Compare { name: self.name.to_owned(), nonce }).await
    }

    /// Has the controller compare the clusters, and checks its findings and the target's ACLs. Sometimes
    /// repeats that with a new controller.
    pub(super) async fn verify(&mut self) -> Checked<MirrorStatus> {
        let status = self.verify_once().await?;
        if self.stopped_node.is_some() || !self.target.rng.happens(self.crash_permille) {
            return Ok(status);
        }
        self.act(NodeAction::CrashController).await;
        self.verify_once().await
    }

    async fn verify_once(&mut self) -> Checked<MirrorStatus> {
        let deadline = RetryDeadline::start();
        let status = loop {
            let status = self.compare().await?;
            let findings = status.findings();
            let is_temporary = findings
                .iter()
                .any(|it| matches!(it.verdict, FindingVerdict::Pending | FindingVerdict::Unknown));
            match self.findings.check(&findings) {
                Ok(()) => break status,
                Err(Mismatch(reason)) if is_temporary => deadline.back_off(reason).await?,
                Err(mismatch) => return Err(mismatch),
            }
        };
        match acl_difference(&acls_of(&*self.image(ClusterSide::Target).await), &self.acls) {
            Some(difference) => Err(Mismatch(format!("the target {difference}"))),
            None => Ok(status),
        }
    }

    /// Waits until the leaders of all partitions of `topic` send reports that `is_expected` accepts, and returns
    /// the report of the first partition.
    pub(super) async fn await_reports(
        &mut self,
        topic: &str,
        is_expected: &(dyn Fn(&PartitionReport) -> bool + Sync),
    ) -> Checked<PartitionReport> {
        let deadline = RetryDeadline::start();
        loop {
            let status = self.status().await?;
            let partitions = status.topics.iter().filter(|it| it.name == topic).flat_map(|it| &it.partitions);
            let reports = Vec::from_iter(partitions.map(|it| it.report.clone()));
            if let Some(Some(first)) = reports.first()
                && reports.iter().all(|report| report.as_ref().is_some_and(is_expected))
            {
                return Ok(first.clone());
            }
            deadline.back_off(format!("the reports of {topic} are {reports:?}")).await?;
        }
    }
}

/// Describes the mirrors, their options and their topics, without the progress of copying or of a promotion.
pub(super) fn summarize_mirrors(image: &MetadataImage) -> Vec<String> {
    let mirrors = image.mirrors();
    let definitions =
        mirrors.iter().map(|(name, mirror)| format!("{name} {mirror:?} {:?}", mirrors.options(name)));
    let topics = image.topics().filter_map(|topic| {
        let copy = mirrors.topic(topic.id)?;
        Some(format!("{} paused {} writable {}", topic.name, copy.is_paused, copy.phase.is_writable()))
    });
    definitions.chain(topics).collect()
}
