//! The mirror requests that the active controller sends to brokers, and the brokers' handling of them.

use crate::Mirrors;
use highwater_core::coordinator::group::HeldGroup;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_mirror::message::{GroupOffsets, GroupOutcome, PeerMessage, Question, Reply, decode, encode};
use highwater_mirror::plan::members;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The delay before a message is sent again while the connection to its node is still being established.
const SEND_PAUSE: Duration = Duration::from_millis(20);
const REPLY_TIME_MAX: Duration = Duration::from_secs(2);

impl Mirrors {
    /// Handles an encoded mirror request or reply from another node.
    pub fn received(self: &Arc<Self>, from: BrokerId, message: &[u8]) {
        match decode(message) {
            Some(PeerMessage::Question(number, question)) => {
                let me = self.clone();
                self.runtime.spawn(async move {
                    let reply = PeerMessage::Reply(number, me.answer(from, question).await);
                    me.send_until(Instant::now() + REPLY_TIME_MAX, from, &reply).await;
                });
            }
            Some(PeerMessage::Reply(number, reply)) => {
                let waiting = self.asked.lock().close(number);
                // The requester may have timed out already.
                drop(waiting.map(|waiting| waiting.send(reply)));
            }
            None => tracing::warn!(from = from.0, "dropping a mirror message that cannot be decoded"),
        }
    }

    /// Sends each request to its broker, all concurrently. Returns the replies in the same order, with `None`
    /// for each broker that did not reply within `reply_timeout`.
    pub(crate) async fn ask_all(
        self: &Arc<Self>,
        questions: Vec<(BrokerId, Question)>,
        patience: Duration,
    ) -> Vec<Option<Reply>> {
        let deadline = Instant::now() + patience;
        let mut asking = Vec::new();
        for (broker, question) in questions {
            let me = self.clone();
            asking.push(tokio::spawn(async move { me.ask_broker(broker, question, deadline).await }));
        }
        let mut replies = Vec::new();
        for task in asking {
            replies.push(task.await.ok().flatten());
        }
        replies
    }

    async fn ask_broker(&self, broker: BrokerId, question: Question, deadline: Instant) -> Option<Reply> {
        if broker == self.host.id() {
            return timeout(time_until(deadline), self.answer(broker, question)).await.ok();
        }
        let (tell, told) = oneshot::channel();
        let number = self.asked.lock().open(|_| tell);
        self.send_until(deadline, broker, &PeerMessage::Question(number, question)).await;
        let reply = timeout(time_until(deadline), told).await;
        self.asked.lock().close(number);
        reply.ok()?.ok()
    }

    async fn send_until(&self, deadline: Instant, to: BrokerId, message: &PeerMessage) {
        let message = encode(message);
        while !self.host.send(to, message.clone()) && Instant::now() < deadline {
            sleep(SEND_PAUSE).await;
        }
    }

    async fn answer(&self, from: BrokerId, question: Question) -> Reply {
        match question {
            Question::Report(name) => match self.run_of(&name) {
                Some(run) => Reply::Report(run.copying.report().await),
                None => Reply::Report(Vec::new()),
            },
            // Reject a deposed controller, whose offsets may be older than those of its successor.
            Question::Offsets(_) | Question::Attach(_) if self.host.active_controller() != Some(from) => {
                Reply::NotFromController
            }
            Question::Offsets(groups) => self.take_offsets(groups, false).await,
            Question::Attach(groups) => self.take_offsets(groups, true).await,
            Question::Held(name, coordinators) => {
                Reply::Held(self.held_here(&name, coordinators).await.map_err(|code| code.code()))
            }
        }
    }

    async fn take_offsets(&self, groups: Vec<GroupOffsets>, attaches: bool) -> Reply {
        let mut waiting = Vec::new();
        for group in groups {
            let (done, outcome) = oneshot::channel();
            self.host.copy_offsets(group, attaches, done);
            waiting.push(outcome);
        }
        let mut outcomes = Vec::new();
        for outcome in waiting {
            outcomes.push(outcome.await.unwrap_or(GroupOutcome::Failed(ErrorCode::NotCoordinator.code())));
        }
        Reply::Offsets(outcomes)
    }

    async fn held_here(
        &self,
        name: &str,
        coordinators: Vec<TopicPartition>,
    ) -> Result<Vec<HeldGroup>, ErrorCode> {
        let image = self.host.image();
        let topics = members(&image, name).into_iter();
        let topics =
            Arc::new(SortedMap::from_iter(topics.map(|(topic, _)| (topic.name.to_string(), topic.id))));
        let waiting =
            Vec::from_iter(coordinators.into_iter().map(|id| self.host.held_offsets(id, topics.clone())));
        let mut held = Vec::new();
        for told in waiting {
            held.extend(told.await.map_err(|_| ErrorCode::NotCoordinator)??);
        }
        Ok(held)
    }
}

/// Returns the time that remains until `deadline`, for use with `timeout`. The simulator's runtime has no
/// `timeout_at`.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
