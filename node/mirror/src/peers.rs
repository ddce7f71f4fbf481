//! The mirror requests that the active controller sends to brokers, and the brokers' handling of them.

use crate::MirrorService;
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_mirror::message::{
    GroupCommitOutcome, GroupOffsets, MirrorBrokerReply, MirrorBrokerRequest, MirrorPeerMessage,
    OffsetWriteMode, decode, encode,
};
use highwater_mirror::saved_offsets;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The delay before a message is sent again while the connection to its node is still being established.
const SEND_RETRY_INTERVAL: Duration = Duration::from_millis(20);
const REPLY_SEND_TIMEOUT: Duration = Duration::from_secs(2);

impl MirrorService {
    /// Decodes a mirror message from the node `from`. Executes a request in the background and sends the reply,
    /// or passes a reply to the task that waits for it. Logs and drops a message that cannot be decoded.
    pub fn handle_peer_message(self: &Arc<Self>, from: BrokerId, message: &[u8]) {
        match decode(message) {
            Some(MirrorPeerMessage::Request(request_id, request)) => {
                let this = self.clone();
                self.runtime.spawn(async move {
                    let reply =
                        MirrorPeerMessage::Reply(request_id, this.handle_request(from, request).await);
                    this.send_until(Instant::now() + REPLY_SEND_TIMEOUT, from, &reply).await;
                });
            }
            Some(MirrorPeerMessage::Reply(request_id, reply)) => {
                let requester = self.pending_requests.lock().remove(request_id);
                // The requester may have timed out already.
                drop(requester.map(|requester| requester.send(reply)));
            }
            None => tracing::warn!(from = from.0, "dropping a mirror message that cannot be decoded"),
        }
    }

    /// Sends each request to its broker, all concurrently. Returns the replies in the same order, with `None`
    /// for each broker that did not reply within `reply_timeout`.
    pub(crate) async fn send_requests(
        self: &Arc<Self>,
        requests: Vec<(BrokerId, MirrorBrokerRequest)>,
        reply_timeout: Duration,
    ) -> Vec<Option<MirrorBrokerReply>> {
        let deadline = Instant::now() + reply_timeout;
        let mut tasks = Vec::new();
        for (broker, request) in requests {
            let this = self.clone();
            tasks.push(tokio::spawn(async move { this.send_request(broker, request, deadline).await }));
        }
        let mut replies = Vec::new();
        for task in tasks {
            replies.push(task.await.ok().flatten());
        }
        replies
    }

    async fn send_request(
        &self,
        broker: BrokerId,
        request: MirrorBrokerRequest,
        deadline: Instant,
    ) -> Option<MirrorBrokerReply> {
        if broker == self.host.id() {
            return timeout(time_until(deadline), self.handle_request(broker, request)).await.ok();
        }
        let (reply_sender, reply_receiver) = oneshot::channel();
        let request_id = self.pending_requests.lock().register(|_| reply_sender);
        self.send_until(deadline, broker, &MirrorPeerMessage::Request(request_id, request)).await;
        let reply = timeout(time_until(deadline), reply_receiver).await;
        self.pending_requests.lock().remove(request_id);
        reply.ok()?.ok()
    }

    async fn send_until(&self, deadline: Instant, to: BrokerId, message: &MirrorPeerMessage) {
        let message = encode(message);
        while !self.host.send(to, message.clone()) && Instant::now() < deadline {
            sleep(SEND_RETRY_INTERVAL).await;
        }
    }

    async fn handle_request(&self, from: BrokerId, request: MirrorBrokerRequest) -> MirrorBrokerReply {
        match request {
            MirrorBrokerRequest::Report(name) => match self.find_run(&name) {
                Some(run) => MirrorBrokerReply::Report(run.copying.report().await),
                None => MirrorBrokerReply::Report(Vec::new()),
            },
            MirrorBrokerRequest::ReleaseRecords(name, log_starts) => match self.find_run(&name) {
                Some(run) => MirrorBrokerReply::Report(run.copying.release_records(log_starts).await),
                None => MirrorBrokerReply::Report(Vec::new()),
            },
            // Reject a deposed controller, whose offsets may be older than those of its successor.
            MirrorBrokerRequest::Offsets(_)
            | MirrorBrokerRequest::Attach(_)
            | MirrorBrokerRequest::Restore(_)
                if self.host.active_controller() != Some(from) =>
            {
                MirrorBrokerReply::NotFromController
            }
            MirrorBrokerRequest::Offsets(groups) => {
                self.commit_copied_offsets(groups, OffsetWriteMode::Follow).await
            }
            MirrorBrokerRequest::Attach(groups) => {
                self.commit_copied_offsets(groups, OffsetWriteMode::Attach).await
            }
            MirrorBrokerRequest::Restore(groups) => {
                self.commit_copied_offsets(groups, OffsetWriteMode::Restore).await
            }
            MirrorBrokerRequest::DiscardSavedOffsets(groups) => {
                let committed = self.commit(|image| Ok((saved_offsets::discard_deleted(image, &groups), ())));
                MirrorBrokerReply::Discarded(committed.await.is_ok())
            }
            MirrorBrokerRequest::ReleaseOffsets(group, topics) => {
                let committed = self.commit(|image| {
                    let release = |id: &_| saved_offsets::release_offsets(image, &group, *id);
                    Ok((topics.iter().flat_map(release).collect(), ()))
                });
                MirrorBrokerReply::Discarded(committed.await.is_ok())
            }
            MirrorBrokerRequest::LastBatches(ranges) => self.read_last_batches(ranges).await,
            MirrorBrokerRequest::LogStarts(ids) => MirrorBrokerReply::LogStarts(
                ids.into_iter().filter_map(|id| Some((id, self.host.log_start(id)?))).collect(),
            ),
            MirrorBrokerRequest::Readers(topics) => MirrorBrokerReply::Readers(self.host.readers(&topics)),
            MirrorBrokerRequest::GroupStatuses(name, coordinators) => {
                let topics = Vec::from_iter(self.host.image().mirrors().topics_of(&name).map(|(id, _)| id));
                group_statuses_reply(self.read_local_groups(&topics, coordinators).await)
            }
            MirrorBrokerRequest::GroupStatusesIn(topics, coordinators) => {
                group_statuses_reply(self.read_local_groups(&topics, coordinators).await)
            }
        }
    }

    async fn commit_copied_offsets(
        &self,
        groups: Vec<GroupOffsets>,
        mode: OffsetWriteMode,
    ) -> MirrorBrokerReply {
        let mut receivers = Vec::new();
        for group in groups {
            let (done, outcome) = oneshot::channel();
            self.host.copy_offsets(group, mode, done);
            receivers.push(outcome);
        }
        let mut outcomes = Vec::new();
        for outcome in receivers {
            outcomes
                .push(outcome.await.unwrap_or(GroupCommitOutcome::Failed(ErrorCode::NotCoordinator.code())));
        }
        MirrorBrokerReply::Offsets(outcomes)
    }

    async fn read_local_groups(
        &self,
        topics: &[TopicId],
        coordinators: Vec<TopicPartition>,
    ) -> Result<Vec<MirroredGroupStatus>, ErrorCode> {
        let image = self.host.image();
        let topics = Arc::new(SortedMap::from_iter(
            topics.iter().filter_map(|id| Some((image.topic_by_id(*id)?.name.to_string(), *id))),
        ));
        let receivers = Vec::from_iter(
            coordinators.into_iter().map(|id| self.host.query_group_offsets(id, topics.clone())),
        );
        let mut groups = Vec::new();
        for reply_receiver in receivers {
            groups.extend(reply_receiver.await.map_err(|_| ErrorCode::NotCoordinator)??);
        }
        Ok(groups)
    }
}

fn group_statuses_reply(groups: Result<Vec<MirroredGroupStatus>, ErrorCode>) -> MirrorBrokerReply {
    MirrorBrokerReply::GroupStatuses(groups.map_err(|code| code.code()))
}

/// Returns the time that remains until `deadline`, for use with `timeout`. The simulator's runtime has no
/// `timeout_at`.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
