//! The task that copies records for those partitions of one mirror that this broker leads. [`Copier`] makes the
//! decisions, and this task sends its requests to the source and passes the responses back.

use crate::source::Source;
use crate::{Mirrors, Running};
use highwater_core::ids::BrokerId;
use highwater_mirror::copy::{Copier, Request, wanted};
use highwater_mirror::error::SourceError;
use highwater_mirror::status::PartitionReport;
use highwater_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of stopped partitions that are logged individually at one time. One further line counts
/// the rest.
const STOPS_TOLD_MAX: usize = 10;

/// An event for the copy task: a metadata change, a request for a report, or a response from the source.
pub(crate) enum Event {
    /// The metadata has changed, so the task must recompute which partitions it copies.
    Assign,
    Report(oneshot::Sender<Vec<PartitionReport>>),
    Metadata(Result<MetadataResponse, SourceError>),
    Ends(BrokerId, Result<[ListOffsetsResponse; 2], SourceError>),
    Fetched(BrokerId, Result<FetchResponse, SourceError>),
}

/// The handle through which events are sent to a mirror's copy task. The channel is unbounded but stays short,
/// because the copier has one request in flight for each source broker.
pub(crate) struct Handle {
    events: mpsc::UnboundedSender<Event>,
    is_outdated: AtomicBool,
}

impl Handle {
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<Event>) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, is_outdated: AtomicBool::new(true) }, receiver)
    }

    fn send(&self, event: Event) {
        // The send fails only if the task has ended together with its mirror.
        let _ = self.events.send(event);
    }

    pub(crate) fn assign_anew(&self) {
        if !self.is_outdated.swap(true, Ordering::AcqRel) {
            self.send(Event::Assign);
        }
    }

    pub(crate) async fn report(&self) -> Vec<PartitionReport> {
        let (tell, told) = oneshot::channel();
        self.send(Event::Report(tell));
        told.await.unwrap_or_default()
    }
}

pub(crate) async fn run(
    mirrors: Arc<Mirrors>,
    run: Arc<Running>,
    mut events: mpsc::UnboundedReceiver<Event>,
) {
    let host = &*mirrors.host;
    let source = mirrors.open(&run.mirror);
    let mut copier = Copier::new(&run.mirror);
    loop {
        if run.copying.is_outdated.swap(false, Ordering::AcqRel) {
            let image = host.image();
            let Some(mirror) = image.mirrors().get(&run.name) else { return };
            copier.assign(mirror, wanted(&image, mirrors.context(), &run.name));
        }
        for request in copier.poll(host.now(), host) {
            let (source, run) = (source.clone(), run.clone());
            tokio::spawn(async move { run.copying.send(carry_out(source, request).await) });
        }
        tell_stops(&run.name, &mut copier);
        let event = match copier.next_timeout() {
            Some(at) => tokio::time::timeout(at.since(host.now().mono), events.recv()).await.ok().flatten(),
            None => events.recv().await,
        };
        let now = host.now();
        match event {
            None | Some(Event::Assign) => {}
            Some(Event::Report(tell)) => drop(tell.send(copier.report(now, host))),
            Some(Event::Metadata(answer)) => copier.take_metadata(now, answer),
            Some(Event::Ends(broker, answers)) => copier.take_ends(now, host, broker, answers),
            Some(Event::Fetched(broker, answer)) => copier.take_fetch(now, host, broker, answer),
        }
    }
}

async fn carry_out(source: Result<Source, SourceError>, request: Request) -> Event {
    match request {
        Request::Metadata(topics) => {
            Event::Metadata(async { source?.metadata(Some(&topics), false).await }.await)
        }
        Request::Ends(broker, requests) => {
            Event::Ends(broker, async { source?.list_offsets(broker, &requests).await }.await)
        }
        Request::Fetch(broker, request, has_ids) => {
            Event::Fetched(broker, async { source?.fetch(broker, &request, has_ids).await }.await)
        }
    }
}

fn tell_stops(mirror: &str, copier: &mut Copier) {
    let stops = copier.take_stops();
    for (topic, partition, stop) in stops.iter().take(STOPS_TOLD_MAX) {
        tracing::error!(mirror, %topic, partition = partition.0, "the copy has stopped: {stop}");
    }
    if stops.len() > STOPS_TOLD_MAX {
        let more = stops.len() - STOPS_TOLD_MAX;
        tracing::error!(
            mirror,
            "the copy of {more} more partitions has stopped: see `highwater mirror status`"
        );
    }
}
