//! The task of one instance. It carries out requests one at a time, and sends heartbeats between them.

use super::coordinator::{Coordinator, Offsets, partitions_lost};
use super::fetches::Fetches;
use super::home::{Request, Seat};
use super::messages::Answer;
use super::source::{Origins, Source, check_group, name_of, resolve};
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

/// How often an instance without requests looks after its membership.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(500);
/// How long a request waits for a topic that another node may just have created.
const METADATA_LAG_MAX: Duration = Duration::from_millis(300);

/// Work that is awaited in several places. Boxing keeps it out of each caller's future.
pub(super) type Step<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, RestApiError>> + Send + 'a>>;

pub(super) struct Instance {
    pub(super) gateway: Arc<Gateway>,
    /// The owner, at the host of its last request that was let in.
    pub(super) caller: Caller,
    pub(super) settings: InstanceSettings,
    pub(super) seat: Seat,
    pub(super) source: Source,
    /// The metadata of the time when the source was chosen.
    pub(super) image_at_start: Arc<MetadataImage>,
    pub(super) progress: InstanceProgress,
    pub(super) origins: Origins,
    pub(super) coordinator: Coordinator,
    pub(super) fetches: Fetches,
    /// Tells whether the answer of the last poll was sent whole.
    pub(super) delivery: Option<JoinHandle<bool>>,
    pub(super) heartbeat_due: Instant,
    /// Whether a refused automatic commit is in the log.
    pub(super) has_warned: bool,
}

impl Instance {
    pub(super) fn new(gateway: Arc<Gateway>, caller: Caller, settings: InstanceSettings, seat: Seat) -> Self {
        Self {
            coordinator: Coordinator::new(gateway.clone(), &seat.id, caller.host()),
            source: Source::Nothing,
            image_at_start: gateway.node.image(),
            progress: InstanceProgress::default(),
            fetches: Fetches::default(),
            heartbeat_due: Instant::now(),
            origins: Origins::default(),
            delivery: None,
            has_warned: false,
            gateway,
            caller,
            settings,
            seat,
        }
    }

    pub(super) async fn run(mut self) {
        let mut used = Instant::now();
        while !self.seat.is_lost() {
            if let Err(problem) = self.keep_up().await {
                // The next poll meets it again, and tells the client.
                tracing::debug!(group = self.seat.id.group, instance = self.seat.id.name, %problem, "a consumer instance waits");
            }
            let Ok(Some((request, reply))) = timeout(UPKEEP_INTERVAL, self.seat.requests.recv()).await else {
                self.fetches.discard_arrived();
                if self.delivery.as_ref().is_some_and(JoinHandle::is_finished) {
                    self.settle_delivery().await;
                }
                if used.elapsed() < self.gateway.settings.instance_idle_max {
                    continue;
                }
                tracing::info!(
                    group = self.seat.id.group,
                    instance = self.seat.id.name,
                    "an idle consumer instance ends"
                );
                break;
            };
            self.settle_delivery().await;
            self.progress.start_request();
            match self.seat.require_tenure().await.and_then(|()| self.admit(&request)) {
                // The entrance looks for a successor.
                Err(_) if self.seat.is_lost() => Answer::Absent.post(reply, Bytes::new()),
                Err(problem) => Answer::from(problem).post(reply, Bytes::new()),
                Ok(InstanceCommand::Poll(limits)) => {
                    Box::pin(self.poll(limits, request.received_at, reply)).await
                }
                Ok(command) => match self.carry_out(&command).await {
                    Ok(_) if matches!(command, InstanceCommand::Delete) => {
                        // The name is free before the client hears of it.
                        drop(self);
                        return Answer::Done { format: None }.post(reply, Bytes::new());
                    }
                    Ok(body) => Answer::Done { format: None }.post(reply, body.into()),
                    Err(problem) => Answer::from(problem).post(reply, Bytes::new()),
                },
            }
            used = Instant::now();
        }
        // Nobody has said that the last answer is done, so it is not committed.
        self.leave_if_possible().await;
    }

    /// Reads a request, and checks the permission on the group.
    fn admit(&mut self, request: &Request) -> Result<InstanceCommand, RestApiError> {
        let command = InstanceCommand::parse(request.action, &request.query, &request.body, |text| {
            datetime::parse(text).ok()
        })?;
        let caller = match request.host == self.caller.host() {
            true => self.caller.clone(),
            false => Caller::passed_on(&self.gateway, self.caller.principal().clone(), request.host)?,
        };
        let group = &self.seat.id.group;
        match command {
            // Whoever has lost its permissions can still clean up.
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
        self.caller = caller;
        Ok(command)
    }

    /// Tries until the request's time is over. Returns the body of the answer, which may be empty.
    async fn carry_out(&mut self, command: &InstanceCommand) -> Result<String, RestApiError> {
        let began = Instant::now();
        let patience = self.gateway.settings.request_timeout;
        let mut last =
            unavailable("The group's coordinator or a partition's leader has not answered in time");
        let attempts = async {
            loop {
                match Box::pin(self.attempt(command)).await {
                    Err(problem) if problem.status == 404 && began.elapsed() < METADATA_LAG_MAX => {
                        last = problem;
                    }
                    Err(problem) if problem.is_retriable() && !self.seat.is_lost() => last = problem,
                    outcome => return outcome,
                }
                sleep(BACKOFF).await;
            }
        };
        let outcome = timeout(patience, attempts).await;
        outcome.unwrap_or(Err(last))
    }

    async fn attempt(&mut self, command: &InstanceCommand) -> Result<String, RestApiError> {
        match command {
            InstanceCommand::Delete => {
                self.progress.finish_records();
                self.commit_automatically().await?;
                self.seat.require_tenure().await?;
                self.leave_if_possible().await;
            }
            InstanceCommand::Unsubscribe => {
                self.progress.finish_records();
                self.leave().await?;
                self.source = Source::Nothing;
            }
            InstanceCommand::Subscribe(topics) => self.choose(Source::of(topics)).await?,
            InstanceCommand::Assign(named) => self.choose(Source::Partitions(named.clone())).await?,
            InstanceCommand::Seek(targets) => self.seek(targets).await?,
            InstanceCommand::SeekAll(target) => {
                let targets = Vec::from_iter(self.assignment().into_iter().map(|named| (named, *target)));
                self.seek(&targets).await?;
            }
            InstanceCommand::Commit(named) => {
                return self.commit_by_request(named.as_deref()).await.map(|()| "[]".to_owned());
            }
            InstanceCommand::Committed(named) => {
                return self.show_committed(named.clone().unwrap_or_else(|| self.assignment())).await;
            }
            InstanceCommand::Subscription => {
                return Ok(subscription_json(&self.source.topics(&self.gateway, &self.caller).await?));
            }
            InstanceCommand::Assignment => return Ok(assignment_json(&self.assignment())),
            InstanceCommand::Poll(_) => unreachable!("a poll sends its own answer"),
        }
        Ok(String::new())
    }

    /// Joins and finds the positions at once. So the first poll has records, and `latest` means the time of this request.
    async fn choose(&mut self, mut source: Source) -> Result<(), RestApiError> {
        source.check(&self.caller)?;
        if !matches!(self.source, Source::Nothing)
            && self.source.is_subscription() != source.is_subscription()
        {
            let message = "An instance has either a subscription or assigned partitions. DELETE its /subscription first, which ends both.";
            return Err(RestApiError::new(RestErrorCode::IllegalState, message));
        }
        let image = self.gateway.node.image();
        if let Source::Partitions(named) = &source {
            named.iter().try_for_each(|named| resolve(&image, named).map(drop))?;
        }
        // This refuses a wrong pattern.
        let topics = source.topics(&self.gateway, &self.caller).await?;
        let earlier = std::mem::replace(&mut self.source, source);
        self.image_at_start = image;
        self.fetches = Fetches::default();
        let joined = self.join(&topics).await;
        if joined.as_ref().is_err_and(|problem| !problem.is_retriable()) {
            self.source = earlier;
        }
        joined
    }

    /// The partitions that the next poll reads.
    fn assignment(&self) -> Vec<NamedPartition> {
        let image = self.gateway.node.image();
        let kept = self.progress.partitions().iter().filter(|(_, cursor)| !cursor.is_revoked());
        kept.filter_map(|(at, _)| name_of(&image, *at)).collect()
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
            if self.origins.is_outdated(partition, at.topic_id) {
                outdated = Some(partition);
            } else {
                offsets.insert(at, (self.progress.with_epoch(at, *offset), metadata.clone()));
            }
        }
        self.commit(offsets).await?;
        let Some(partition) = outdated else { return Ok(()) };
        let message = format!(
            "The offset for {partition} was not committed: the topic was deleted and created again since this instance read it. \
             Forget the offsets of the old topic, and poll again. Those of other topics were committed."
        );
        Err(RestApiError::new(RestErrorCode::IllegalState, message))
    }

    async fn show_committed(&mut self, named: Vec<NamedPartition>) -> Result<String, RestApiError> {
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
