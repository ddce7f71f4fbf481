//! The task of one instance, which executes requests one at a time and sends heartbeats between them.

use super::coordinator::{Coordinator, Offsets, partitions_lost};
use super::fetches::Fetches;
use super::home::{Registration, Request};
use super::messages::PeerReply;
use super::source::{ConsumedTopicIds, Source, check_group, name_of, resolve};
use super::{BACKOFF, unavailable};
use crate::records::Gateway;
use crate::records::caller::Caller;
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use highwater_core::security::{Operation, Resource};
use highwater_input::datetime;
use highwater_rest::instances::{
    InstanceCommand, InstanceProgress, InstanceSettings, NamedOffset, NamedPartition, assignment_json,
    offsets_json, subscription_json,
};
use highwater_rest::{RestApiError, RestErrorCode, media};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// The interval at which an idle instance maintains its group membership.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a request waits for a topic that another node may just have created.
const METADATA_LAG_MAX: Duration = Duration::from_millis(300);

/// A future with several callers. Boxing keeps its state out of each caller's future.
pub(super) type BoxedResult<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, RestApiError>> + Send + 'a>>;

pub(super) struct Instance {
    pub(super) gateway: Arc<Gateway>,
    /// The owner, with the host of its last authorized request.
    pub(super) caller: Caller,
    /// The sender of the request that created the instance. Its login may have expired since.
    pub(super) creator: Caller,
    pub(super) settings: InstanceSettings,
    pub(super) registration: Registration,
    pub(super) source: Source,
    /// The metadata at the time of the last subscription or assignment.
    pub(super) image_at_start: Arc<MetadataImage>,
    pub(super) progress: InstanceProgress,
    pub(super) consumed_topic_ids: ConsumedTopicIds,
    pub(super) coordinator: Coordinator,
    pub(super) fetches: Fetches,
    /// The task that sends the last poll's response. It returns whether the delivery was confirmed.
    pub(super) delivery: Option<JoinHandle<bool>>,
    pub(super) heartbeat_due: Instant,
    /// Whether a rejected automatic commit has been logged.
    pub(super) has_warned: bool,
}

impl Instance {
    pub(super) fn new(
        gateway: Arc<Gateway>,
        caller: Caller,
        creator: Caller,
        settings: InstanceSettings,
        registration: Registration,
    ) -> Self {
        Self {
            coordinator: Coordinator::new(gateway.clone(), &registration.id, caller.host()),
            source: Source::Nothing,
            image_at_start: gateway.node.image(),
            progress: InstanceProgress::default(),
            fetches: Fetches::default(),
            heartbeat_due: Instant::now(),
            consumed_topic_ids: ConsumedTopicIds::default(),
            delivery: None,
            has_warned: false,
            gateway,
            caller,
            creator,
            settings,
            registration,
        }
    }

    pub(super) async fn run(mut self) {
        let mut used = Instant::now();
        while !self.registration.is_lost() {
            if self.creator.check_user_exists(&self.gateway).is_err() {
                let id = &self.registration.id;
                tracing::info!(
                    group = id.group,
                    instance = id.name,
                    "a removed user's consumer instance ends"
                );
                break;
            }
            if let Err(error) = self.maintain_membership().await {
                // The next poll gets the same error, and reports it to the client.
                let id = &self.registration.id;
                tracing::debug!(group = id.group, instance = id.name, %error, "a consumer instance waits");
            }
            let Ok(Some((request, reply))) =
                timeout(MAINTENANCE_INTERVAL, self.registration.requests.recv()).await
            else {
                self.fetches.discard_results();
                if self.delivery.as_ref().is_some_and(JoinHandle::is_finished) {
                    self.await_delivery().await;
                }
                if used.elapsed() < self.settings.idle_max {
                    continue;
                }
                tracing::info!(
                    group = self.registration.id.group,
                    instance = self.registration.id.name,
                    "an idle consumer instance ends"
                );
                break;
            };
            self.await_delivery().await;
            self.progress.start_request();
            if request.follows_name_conflict {
                self.progress.record_name_conflict();
            }
            match self.registration.require_ownership().await.and_then(|()| self.admit(&request)) {
                // The forwarding node then searches for a successor.
                Err(_) if self.registration.is_lost() => PeerReply::Absent.send_detached(reply, Bytes::new()),
                Err(error) => PeerReply::from(error).send_detached(reply, Bytes::new()),
                Ok(InstanceCommand::Poll(limits)) => {
                    Box::pin(self.poll(limits, request.received_at, reply)).await;
                }
                Ok(command) => match self.execute(&command).await {
                    Ok(_) if matches!(command, InstanceCommand::Delete) => {
                        // Free the name before the client receives the response.
                        drop(self);
                        return PeerReply::Done { format: None }.send_detached(reply, Bytes::new());
                    }
                    Ok(body) => PeerReply::Done { format: None }.send_detached(reply, body.into()),
                    Err(error) => PeerReply::from(error).send_detached(reply, Bytes::new()),
                },
            }
            used = Instant::now();
        }
        // The client has not acknowledged the last response, so its records are not committed.
        self.leave_if_possible().await;
    }

    /// Parses a request, and checks the permission on the group.
    fn admit(&mut self, request: &Request) -> Result<InstanceCommand, RestApiError> {
        let command = InstanceCommand::parse(request.action, &request.query, &request.body, |text| {
            datetime::parse(text).ok()
        })?;
        let caller = match request.host == self.caller.host() {
            true => self.caller.clone(),
            false => Caller::forwarded(&self.gateway, self.caller.principal().clone(), request.host)?,
        };
        let group = &self.registration.id.group;
        match command {
            // A user who has lost the permissions can still delete the instance.
            InstanceCommand::Delete => {}
            InstanceCommand::Committed(_) => caller.check(Operation::Describe, Resource::group(group))?,
            _ => check_group(&caller, group)?,
        }
        let format = self.settings.format;
        if matches!(command, InstanceCommand::Poll(_))
            && !media::accepts_records(request.accept.as_deref(), format)
        {
            let message = format!(
                "This instance has the format {}. Send Accept: {}.",
                format.name(),
                format.media_type()
            );
            return Err(RestApiError::new(RestErrorCode::FormatMismatch, message));
        }
        if matches!(command, InstanceCommand::Commit(None)) {
            self.progress.check_implicit_commit(&request.query)?;
        }
        self.settings.check_numbered_poll(&request.query)?;
        self.progress.apply_poll_numbers(request.action, &request.query)?;
        self.caller = caller;
        Ok(command)
    }

    /// Retries `command` until the request timeout. Returns the response body, which may be empty.
    async fn execute(&mut self, command: &InstanceCommand) -> Result<String, RestApiError> {
        let started_at = Instant::now();
        let wait_max = self.gateway.settings.request_timeout;
        let mut last =
            unavailable("The group's coordinator or a partition's leader has not responded in time");
        let attempts = async {
            loop {
                match Box::pin(self.attempt(command)).await {
                    Err(error) if error.status == 404 && started_at.elapsed() < METADATA_LAG_MAX => {
                        last = error;
                    }
                    Err(error) if error.is_retriable() && !self.registration.is_lost() => last = error,
                    outcome => return outcome,
                }
                sleep(BACKOFF).await;
            }
        };
        let outcome = timeout(wait_max, attempts).await;
        outcome.unwrap_or(Err(last))
    }

    async fn attempt(&mut self, command: &InstanceCommand) -> Result<String, RestApiError> {
        match command {
            InstanceCommand::Delete => {
                self.progress.finish_records_before_leaving();
                self.commit_automatically().await?;
                self.registration.require_ownership().await?;
                self.leave_if_possible().await;
            }
            InstanceCommand::Unsubscribe => {
                self.progress.finish_records_before_leaving();
                self.leave().await?;
                self.source = Source::Nothing;
            }
            InstanceCommand::Subscribe(topics) => self.set_source(Source::of(topics)).await?,
            InstanceCommand::Assign(named) => self.set_source(Source::Partitions(named.clone())).await?,
            InstanceCommand::Seek(targets) => self.seek(targets).await?,
            InstanceCommand::SeekAll(target) => self.seek_all(*target).await?,
            InstanceCommand::Commit(named) => {
                return self.commit_by_request(named.as_deref()).await.map(|()| "[]".to_owned());
            }
            InstanceCommand::Committed(named) => {
                return self.committed_json(named.clone().unwrap_or_else(|| self.assignment())).await;
            }
            InstanceCommand::Subscription => {
                return Ok(subscription_json(&self.source.topics(&self.gateway, &self.caller).await?));
            }
            InstanceCommand::Assignment => return Ok(assignment_json(&self.assignment())),
            InstanceCommand::Poll(_) => unreachable!("a poll sends its own answer"),
        }
        Ok(String::new())
    }

    /// Replaces the subscription or assignment. Joins and resolves the positions immediately, so that the first
    /// poll has records and `latest` means the time of this request.
    async fn set_source(&mut self, mut source: Source) -> Result<(), RestApiError> {
        source.check(&self.caller)?;
        if !matches!(self.source, Source::Nothing)
            && self.source.is_subscription() != source.is_subscription()
        {
            let message = "An instance has either a subscription or assigned partitions. \
                           DELETE its /subscription first, which ends both.";
            return Err(RestApiError::new(RestErrorCode::IllegalState, message));
        }
        let image = self.gateway.node.image();
        if let Source::Partitions(named) = &source {
            named.iter().try_for_each(|named| resolve(&image, named).map(drop))?;
        }
        // This call rejects an invalid pattern.
        let topics = source.topics(&self.gateway, &self.caller).await?;
        let earlier = std::mem::replace(&mut self.source, source);
        self.image_at_start = image;
        self.fetches = Fetches::default();
        let joined = self.join(&topics).await;
        if joined.as_ref().is_err_and(|error| !error.is_retriable()) {
            self.source = earlier;
        }
        joined
    }

    /// The partitions that the next poll reads.
    pub(super) fn assignment(&self) -> Vec<NamedPartition> {
        let image = self.gateway.node.image();
        let retained = self.progress.partitions().iter().filter(|(_, cursor)| !cursor.is_revoked());
        retained.filter_map(|(at, _)| name_of(&image, *at)).collect()
    }

    async fn commit_by_request(&mut self, named: Option<&[NamedOffset]>) -> Result<(), RestApiError> {
        if self.progress.has_lost_unfinished_records() {
            return Err(partitions_lost());
        }
        let Some(named) = named else {
            self.source.check(&self.caller)?;
            self.commit(self.readable(self.progress.delivered_offsets())).await?;
            self.progress.finish_records();
            return Ok(());
        };
        let image = self.gateway.node.image();
        let mut offsets = Offsets::new();
        let mut outdated = None;
        for NamedOffset { partition, offset, metadata } in named {
            self.caller.check_read(&partition.topic)?;
            let at = resolve(&image, partition)?;
            if self.consumed_topic_ids.is_outdated(partition, at.topic_id) {
                outdated = Some(partition);
            } else {
                offsets.insert(at, (self.progress.with_epoch(at, *offset), metadata.clone()));
            }
        }
        self.commit(offsets.clone()).await?;
        for (partition, (position, _)) in offsets {
            self.progress.record_explicit_commit(partition, position.offset);
        }
        let Some(partition) = outdated else { return Ok(()) };
        let message = format!(
            "The offset for {partition} was not committed: the topic was deleted and created again \
             since this instance read it. \
             Forget the offsets of the old topic, and poll again. Those of other topics were committed."
        );
        Err(RestApiError::new(RestErrorCode::IllegalState, message))
    }

    async fn committed_json(&mut self, named: Vec<NamedPartition>) -> Result<String, RestApiError> {
        named.iter().try_for_each(|it| self.caller.check(Operation::Describe, Resource::topic(&it.topic)))?;
        let image = self.gateway.node.image();
        let partitions = Vec::from_iter(named.iter().filter_map(|it| resolve(&image, it).ok()));
        let mut committed = self.coordinator.committed(&partitions).await?;
        let with_offset = |at| {
            let (position, metadata) = committed.remove(&at)?;
            Some(NamedOffset { partition: name_of(&image, at)?, offset: position.offset, metadata })
        };
        Ok(offsets_json(&Vec::from_iter(partitions.into_iter().filter_map(with_offset))))
    }
}
