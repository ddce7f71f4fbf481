//! The task that copies records for those partitions of one mirror that this broker leads. [`MirrorCopier`] makes the
//! decisions, and this task sends its requests to the source and passes the responses back.

use crate::source::SourceClient;
use crate::{MirrorRun, MirrorService};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_mirror::copy::{MirrorCopier, SourceRequest, desired_copies};
use highwater_mirror::error::SourceError;
use highwater_mirror::status::PartitionReport;
use highwater_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of partitions that are logged individually when copying stops for several at once. One
/// further log line counts the rest.
const STOPS_LOGGED_MAX: usize = 10;

/// An event for the task that copies a mirror's records: a metadata change on the target, a request for a
/// progress report, or a response from the source.
pub(crate) enum CopyTaskEvent {
    /// The target cluster's metadata has changed, so the mirror's copy task must recompute which partitions it
    /// copies.
    MetadataChanged,
    Report(oneshot::Sender<Vec<PartitionReport>>),
    /// The controller lets these partitions advance their log starts.
    Release(Vec<(TopicPartition, Offset)>),
    Metadata(Result<MetadataResponse, SourceError>),
    OffsetsListed(BrokerId, Result<[ListOffsetsResponse; 2], SourceError>),
    Fetched(BrokerId, Result<FetchResponse, SourceError>),
}

/// The handle through which events are sent to the task that copies a mirror's records. The channel is
/// unbounded but stays short, because the task has one request in flight for each source broker.
pub(crate) struct CopyTaskHandle {
    events: mpsc::UnboundedSender<CopyTaskEvent>,
    has_metadata_changed: AtomicBool,
}

impl CopyTaskHandle {
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<CopyTaskEvent>) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, has_metadata_changed: AtomicBool::new(true) }, receiver)
    }

    fn send(&self, event: CopyTaskEvent) {
        // The send fails only if the task has ended together with its mirror.
        let _ = self.events.send(event);
    }

    pub(crate) fn notify_metadata_changed(&self) {
        if !self.has_metadata_changed.swap(true, Ordering::AcqRel) {
            self.send(CopyTaskEvent::MetadataChanged);
        }
    }

    /// Applies the controller's releases, and reports the result.
    pub(crate) async fn release_records(
        &self,
        log_starts: Vec<(TopicPartition, Offset)>,
    ) -> Vec<PartitionReport> {
        self.send(CopyTaskEvent::Release(log_starts));
        self.report().await
    }

    pub(crate) async fn report(&self) -> Vec<PartitionReport> {
        let (reply_sender, reply_receiver) = oneshot::channel();
        self.send(CopyTaskEvent::Report(reply_sender));
        reply_receiver.await.unwrap_or_default()
    }
}

pub(crate) async fn run(
    mirrors: Arc<MirrorService>,
    run: Arc<MirrorRun>,
    mut events: mpsc::UnboundedReceiver<CopyTaskEvent>,
) {
    let host = &*mirrors.host;
    let source = mirrors.create_source_client(&run.mirror);
    let mut copier = MirrorCopier::new(&run.mirror);
    loop {
        if run.copying.has_metadata_changed.swap(false, Ordering::AcqRel) {
            let image = host.image();
            let Some(mirror) = image.mirrors().get(&run.name) else { return };
            copier.assign(mirror, desired_copies(&image, mirrors.plan_context(), &run.name));
        }
        for request in copier.poll(host.now(), host) {
            let (source, run) = (source.clone(), run.clone());
            tokio::spawn(async move { run.copying.send(send_to_source(source, request).await) });
        }
        log_stopped_partitions(&run.name, &mut copier);
        let event = match copier.next_timeout() {
            Some(deadline) => {
                tokio::time::timeout(deadline.since(host.now().mono), events.recv()).await.ok().flatten()
            }
            None => events.recv().await,
        };
        let now = host.now();
        match event {
            None | Some(CopyTaskEvent::MetadataChanged) => {}
            Some(CopyTaskEvent::Report(reply_sender)) => drop(reply_sender.send(copier.report(now, host))),
            Some(CopyTaskEvent::Release(log_starts)) => {
                log_starts.into_iter().for_each(|(id, start)| copier.release_records(host, id, start));
            }
            Some(CopyTaskEvent::Metadata(response)) => copier.handle_metadata(now, response),
            Some(CopyTaskEvent::OffsetsListed(broker, responses)) => {
                copier.handle_list_offsets(now, host, broker, responses);
            }
            Some(CopyTaskEvent::Fetched(broker, response)) => {
                copier.handle_fetch(now, host, broker, response);
            }
        }
    }
}

async fn send_to_source(source: Result<SourceClient, SourceError>, request: SourceRequest) -> CopyTaskEvent {
    match request {
        SourceRequest::Metadata(topics) => {
            CopyTaskEvent::Metadata(async { source?.metadata(Some(&topics), false).await }.await)
        }
        SourceRequest::ListOffsets(broker, requests) => CopyTaskEvent::OffsetsListed(
            broker,
            async { source?.list_offsets(broker, &requests).await }.await,
        ),
        SourceRequest::Fetch(broker, request, has_ids) => {
            CopyTaskEvent::Fetched(broker, async { source?.fetch(broker, &request, has_ids).await }.await)
        }
    }
}

fn log_stopped_partitions(mirror: &str, copier: &mut MirrorCopier) {
    let stops = copier.take_stops();
    for (topic, partition, stop) in stops.iter().take(STOPS_LOGGED_MAX) {
        tracing::error!(mirror, %topic, partition = partition.0, "the copy has stopped: {stop}");
    }
    if stops.len() > STOPS_LOGGED_MAX {
        let more = stops.len() - STOPS_LOGGED_MAX;
        tracing::error!(
            mirror,
            "the copy of {more} more partitions has stopped: see `highwater mirror status`"
        );
    }
}
