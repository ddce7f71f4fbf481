//! Handles `POST /v3/clusters/ID/topics/T/records`: a sequence of records, with a delivery report for each.
//!
//! The handler sends the HTTP status only after the first group of records. A request with one record therefore
//! gets that record's status, even if it is chunked.

use super::input::RecordInput;
use super::{
    Destination, MemoryPermit, PARTS, compute, data_of, destination, grow_reservation, reports, reserve,
};
use crate::records::caller::{BudgetShare, Caller, attach_share};
use crate::records::formats::{EncodedParts, Encoder};
use crate::records::{Call, Gateway, RequestBody, Response, stopping_error};
use bytes::Bytes;
use highwater_codec::AvroJson;
use highwater_core::time::Timestamp;
use highwater_rest::formats::{RecordPart, requested_avro_json};
use highwater_rest::topics::check_cluster;
use highwater_rest::write::v3::{self, ParsedRecord, PartEncoding, ReportWriter};
use highwater_rest::write::{RecordDraft, RecordOutcome, estimate_memory_bytes};
use highwater_rest::{RestApiError, RestErrorCode, media};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// If a stream's first record fails and the body ends within this time, the error becomes the HTTP status.
const END_WAIT: Duration = Duration::from_secs(1);

/// A chunked request counts as an open stream after this time.
const LONG_LIVED_AFTER: Duration = Duration::from_secs(1);

/// How long a client may continue to send after its stream has failed.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(300);

/// How often a waiting stream checks its permissions, its quota and the node's shutdown.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn handle(
    gateway: &Arc<Gateway>,
    mut call: Call,
    cluster: String,
    topic: String,
) -> Result<Response, RestApiError> {
    let caller = call.caller.clone();
    caller.check_write(&topic)?;
    check_cluster(&gateway.node.image(), &cluster)?;
    media::expect_json(call.header("content-type"))?;
    let is_stream = call.body.is_chunked();
    let reporter = ReportWriter::new(&cluster, &topic);
    let session = ProduceSession {
        gateway: gateway.clone(),
        caller,
        topic,
        avro_json: requested_avro_json(&call.query)?,
        is_stream,
        started_at: Instant::now(),
        stream_slot: None,
        reporter,
        outage: None,
    };
    if is_stream {
        session.handle_chunked(call.body).await
    } else {
        session.handle_buffered(call.body.read_to_end().await?).await
    }
}

struct ProduceSession {
    gateway: Arc<Gateway>,
    caller: Caller,
    topic: String,
    avro_json: Option<AvroJson>,
    /// Whether the body is chunked.
    is_stream: bool,
    started_at: Instant,
    /// Counts the request as an open stream. Only long-lived requests need it, as many libraries chunk every
    /// request.
    stream_slot: Option<BudgetShare>,
    reporter: ReportWriter,
    /// The error of a record that found the cluster unavailable. The rest of its group, or of an unchunked body,
    /// fails with this error without waiting again.
    outage: Option<RestApiError>,
}

/// Validated records that await production.
#[derive(Default)]
struct ValidatedGroup {
    drafts: Vec<RecordDraft>,
    bytes: usize,
    /// For each record in request order, the description for its report, or the error that excluded it from
    /// `drafts`.
    results: Vec<Result<String, RestApiError>>,
}

impl ProduceSession {
    /// Handles an unchunked body, and responds when all its records have an outcome.
    async fn handle_buffered(mut self, body: Bytes) -> Result<Response, RestApiError> {
        let permit = reserve(&self.gateway, body.len()).await?;
        let text = body.clone();
        let records = compute(&self.gateway, &self.caller, &permit, move || v3::count_records(&text)).await?;
        drop(permit);
        let share = self.gateway.writer.reserve_response(&self.caller, records * v3::REPORT_BYTES)?;
        self.caller.admit_write(body.len()).await?;
        let mut input = RecordInput::whole(&self.gateway, body);
        self.write_next(&mut input).await?;
        self.write_rest(&mut input, None).await;
        Ok(self.into_response(share))
    }

    async fn handle_chunked(mut self, body: RequestBody) -> Result<Response, RestApiError> {
        let mut input = RecordInput::stream(&self.gateway, &self.caller, body)?;
        self.write_next(&mut input).await?;
        if self.reporter.status() != 200 {
            // If the body does not end, the client reads reports while it sends.
            let _ = timeout(END_WAIT, input.wait()).await;
        }
        if input.end().is_some() {
            self.write_rest(&mut input, None).await;
            return Ok(self.into_response(None));
        }
        let (mut reports, unread) =
            reports::channel(self.gateway.writer.unread_reports.clone(), self.caller.clone());
        // A separate task produces the received records even if the client disconnects after the status.
        tokio::spawn(async move {
            self.caller.clone().metered(pin!(self.write_rest(&mut input, Some(&mut reports)))).await;
            reports.send(self.reporter.take());
            // Drain the body, so that a client that reads only after sending still learns which records were
            // stored.
            tokio::select! {
                biased;
                () = reports.finish() => {}
                _ = timeout(DISCARD_TIME_MAX, input.discard()) => {}
            }
        });
        Ok(Response::stream(media::JSON, Box::new(unread)))
    }

    fn into_response(mut self, share: Option<BudgetShare>) -> Response {
        let text = attach_share(self.reporter.take(), share);
        Response::json(media::JSON, text).with_status(self.reporter.status())
    }

    /// Produces all groups after the first. If the response is streamed, sends the reports after each group.
    async fn write_rest(&mut self, input: &mut RecordInput, mut reports: Option<&mut reports::Sender>) {
        while input.end().is_none() {
            if let Some(reports) = &mut reports {
                reports.send(self.reporter.take());
                if let Err(error) = reports.wait_for_capacity().await {
                    return self.end_with(error);
                }
            }
            if let Err(error) = self.write_next(input).await {
                return self.end_with(error);
            }
        }
        if let Some(Err(error)) = input.end() {
            self.report_failure(error);
        }
    }

    /// Reports a failed record, and counts it separately, because the response may still have the status 200.
    fn report_failure(&mut self, error: &RestApiError) {
        self.gateway.counters.count_response("failed_record", error.status);
        self.reporter.add_failure(error);
    }

    fn end_with(&mut self, error: RestApiError) {
        let message = format!("nothing is stored from this record on: {}", error.message);
        self.report_failure(&RestApiError { message, ..error });
    }

    /// Writes the next group of records, and reports them. After an error none of them is written or reported.
    async fn write_next(&mut self, input: &mut RecordInput) -> Result<(), RestApiError> {
        if self.is_stream {
            self.outage = None;
        }
        input.resume();
        while timeout(CHECK_INTERVAL, input.wait()).await.is_err() {
            input.check_progress()?;
            self.check_running()?;
        }
        let texts = input.take();
        if texts.is_empty() {
            return Ok(());
        }
        let mut writing = Box::pin(self.write_group(texts));
        let written = tokio::select! {
            biased;
            written = &mut writing => written,
            () = input.read_ahead() => writing.await,
        };
        input.release();
        written
    }

    fn check_running(&mut self) -> Result<(), RestApiError> {
        if self.is_stream && self.stream_slot.is_none() && self.started_at.elapsed() >= LONG_LIVED_AFTER {
            self.stream_slot = Some(self.gateway.writer.open_streams.take(&self.caller, 1)?);
        }
        if self.is_stream && self.gateway.is_stopping() {
            return Err(stopping_error());
        }
        self.caller.check_write(&self.topic)
    }

    async fn write_group(&mut self, texts: Vec<Vec<u8>>) -> Result<(), RestApiError> {
        self.check_running()?;
        // A quota throttles a stream. An unchunked body was already charged in full.
        while self.is_stream && self.caller.admit_write(texts.iter().map(Vec::len).sum()).await.is_err() {
            sleep(CHECK_INTERVAL).await;
            self.check_running()?;
        }
        let permit =
            reserve(&self.gateway, texts.iter().map(|text| estimate_memory_bytes(text)).sum()).await?;
        let now = self.gateway.node.clock().timestamp();
        let sender = self.caller.clone();
        let read = move |text: Vec<u8>| {
            let request = v3::parse(&text, now)?;
            sender.check_draft(&request.draft).map(|()| request)
        };
        let parse = move || Ok(Vec::from_iter(texts.into_iter().map(read)));
        let requests = compute(&self.gateway, &self.caller, &permit, parse).await?;
        self.write_parsed(requests, &permit, now).await
    }

    async fn write_parsed(
        &mut self,
        requests: Vec<Result<ParsedRecord, RestApiError>>,
        permit: &MemoryPermit,
        now: Timestamp,
    ) -> Result<(), RestApiError> {
        let gateway = self.gateway.clone();
        let caller = self.caller.clone();
        let topic = self.topic.clone();
        let mut encoder = Encoder::new(&gateway, &caller, &topic, self.avro_json);
        // Only a valid record creates the topic.
        let mut found: Option<Arc<Destination>> = None;
        let mut group = ValidatedGroup::default();
        for request in requests {
            let encoded = match (request, self.outage.clone()) {
                (Err(error), _) | (_, Some(error)) => Err(error),
                (Ok(request), None) => encode(&mut encoder, request).await,
            };
            let admitted = match (encoded, &found) {
                (Err(error), _) => Err(error),
                (Ok(encoded), Some(known)) => self.admit(encoded, known, now).await,
                (Ok(encoded), None) => {
                    let known = found.insert(destination(&gateway, &caller, &topic).await?);
                    self.admit(encoded, known, now).await
                }
            };
            if let Err(error @ RestApiError { status: 503, .. }) = &admitted {
                self.outage = Some(error.clone());
            }
            group.results.push(admitted.map(|request| {
                let description = request.describe();
                group.bytes += request.draft.record.size_bytes();
                group.drafts.push(request.draft);
                description
            }));
            // A schema's defaults can make records far larger than their JSON.
            if group.bytes > permit.num_permits() {
                self.store(std::mem::take(&mut group), found.as_deref(), permit).await;
            }
            real_tokio::task::coop::consume_budget().await;
        }
        self.store(group, found.as_deref(), permit).await;
        Ok(())
    }

    /// Validates a record, and only then registers its schemas, starting with the value's.
    async fn admit(
        &self,
        (mut request, parts): UnregisteredRecord,
        destination: &Destination,
        now: Timestamp,
    ) -> Result<ParsedRecord, RestApiError> {
        self.caller.check_key(request.draft.record.key.as_deref())?;
        destination.target.check(&request.draft, now)?;
        for part in PARTS {
            if matches!(request.encodings[part as usize], PartEncoding::Plain("JSON" | "STRING")) {
                let drafts = std::slice::from_ref(&request.draft);
                destination.check_plain(&self.gateway, &self.caller, &self.topic, part, drafts).await?;
            }
        }
        for (part, encoded) in parts.into_iter().rev() {
            let (mut data, used) = Box::pin(encoded.register(&self.gateway, &self.caller)).await?;
            *data_of(&mut request.draft, part) = data.pop().flatten();
            request.encodings[part as usize] = PartEncoding::Encoded(used);
        }
        Ok(request)
    }

    async fn store(
        &mut self,
        group: ValidatedGroup,
        destination: Option<&Destination>,
        permit: &MemoryPermit,
    ) {
        let mut permit = permit.clone();
        let outcomes = match (destination, grow_reservation(&self.gateway, &mut permit, group.bytes)) {
            (Some(destination), Ok(())) => {
                self.gateway.writer.write(destination, group.drafts, &permit).await
            }
            (_, Err(error)) => vec![RecordOutcome::Rejected(Arc::new(error)); group.drafts.len()],
            (None, _) => Vec::new(),
        };
        let mut outcomes = outcomes.into_iter();
        for result in group.results {
            let stored = result.and_then(|description| {
                let outcome = outcomes.next().expect("each draft has an outcome");
                if let RecordOutcome::Unknown(reason) = &outcome {
                    self.outage =
                        Some(RestApiError::new(RestErrorCode::Unavailable, format!("{reason}; try again")));
                }
                Ok((outcome.result()?, description))
            });
            match stored {
                Ok((stored, description)) => self.reporter.add(stored, &description),
                Err(error) => self.report_failure(&error),
            }
        }
    }
}

/// A record, and those of its parts that a schema has encoded.
type UnregisteredRecord = (ParsedRecord, Vec<(RecordPart, EncodedParts)>);

async fn encode(
    encoder: &mut Encoder<'_>,
    mut request: ParsedRecord,
) -> Result<UnregisteredRecord, RestApiError> {
    let mut parts = Vec::new();
    for (part, encoding) in PARTS.into_iter().zip(&request.encodings) {
        let PartEncoding::Pending(choice) = encoding else { continue };
        let data = data_of(&mut request.draft, part);
        let format_path = |_, part: RecordPart| format!("{}.data", part.name());
        let encoded = Box::pin(encoder.encode(part, choice, vec![data.take()], format_path)).await;
        let encoded = encoded.map_err(|error| v3::suggest_type(choice, error))?;
        *data = encoded.bytes_of(0).map(Bytes::copy_from_slice);
        parts.push((part, encoded));
    }
    Ok((request, parts))
}
