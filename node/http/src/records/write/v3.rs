//! `POST /v3/clusters/ID/topics/T/records`: records one after the other, and a report for each.
//!
//! The status waits for the first records. So a request with one record gets that record's status, even in chunks.

use super::input::Input;
use super::{Destination, PARTS, Room, compute, data_of, destination, enlarge, reports, reserve};
use crate::records::caller::{Caller, Share, counted};
use crate::records::formats::{EncodedParts, Encoder};
use crate::records::{Call, Gateway, RequestBody, Response, node_stops};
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

/// How long the refusal of a stream's first record waits for the end of the body, to become the status.
const END_WAIT: Duration = Duration::from_secs(1);

/// A request in chunks counts as an open stream after this time.
const LASTING_AFTER: Duration = Duration::from_secs(1);

/// How long a client may go on sending after its stream has failed.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(300);

/// How often a stream that waits looks whether it may go on.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn answer(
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
    let session = Session {
        gateway: gateway.clone(),
        caller,
        topic,
        avro_json: requested_avro_json(&call.query)?,
        is_stream,
        began: Instant::now(),
        place: None,
        reporter,
        outage: None,
    };
    if is_stream {
        session.answer_stream(call.body).await
    } else {
        session.answer_whole(call.body.whole().await?).await
    }
}

struct Session {
    gateway: Arc<Gateway>,
    caller: Caller,
    topic: String,
    avro_json: Option<AvroJson>,
    /// The body comes in chunks.
    is_stream: bool,
    began: Instant,
    /// Its place among the open streams. Many libraries send every request in chunks, so only one that lasts needs it.
    place: Option<Share>,
    reporter: ReportWriter,
    /// What a record has waited for in vain. The rest of its group, or of a whole body, does not wait again.
    outage: Option<RestApiError>,
}

/// Records that are checked.
#[derive(Default)]
struct Checked {
    drafts: Vec<RecordDraft>,
    bytes: usize,
    /// For each record in its order: how its report describes it, or why it is not among the drafts.
    verdicts: Vec<Result<String, RestApiError>>,
}

impl Session {
    /// A body with a length is answered when all its records are done.
    async fn answer_whole(mut self, body: Bytes) -> Result<Response, RestApiError> {
        let room = reserve(&self.gateway, body.len()).await?;
        let text = body.clone();
        let records = compute(&self.gateway, &self.caller, &room, move || v3::count_records(&text)).await?;
        drop(room);
        let share = self.gateway.writer.reserve_answer(&self.caller, records * v3::REPORT_BYTES)?;
        self.caller.admit_write(body.len()).await?;
        let mut input = Input::whole(&self.gateway, body);
        self.write_next(&mut input).await?;
        self.write_rest(&mut input, None).await;
        Ok(self.into_response(share))
    }

    async fn answer_stream(mut self, body: RequestBody) -> Result<Response, RestApiError> {
        let mut input = Input::stream(&self.gateway, &self.caller, body)?;
        self.write_next(&mut input).await?;
        if self.reporter.status() != 200 {
            // Without an end the client is one that reads reports as it goes.
            let _ = timeout(END_WAIT, input.wait()).await;
        }
        if input.end().is_some() {
            self.write_rest(&mut input, None).await;
            return Ok(self.into_response(None));
        }
        let (mut reports, unread) =
            reports::channel(self.gateway.writer.unread_reports.clone(), self.caller.clone());
        // What has arrived is written even if the client leaves after the status.
        tokio::spawn(async move {
            self.caller.clone().metered(pin!(self.write_rest(&mut input, Some(&mut reports)))).await;
            reports.send(self.reporter.take());
            // A client that reads only after sending must get that far, to learn which records are stored.
            tokio::select! {
                biased;
                () = reports.finish() => {}
                _ = timeout(DISCARD_TIME_MAX, input.discard()) => {}
            }
        });
        Ok(Response::stream(media::JSON, Box::new(unread)))
    }

    fn into_response(mut self, share: Option<Share>) -> Response {
        let text = counted(self.reporter.take(), share);
        Response::json(media::JSON, text).with_status(self.reporter.status())
    }

    /// Writes all groups after the first. Reports leave between them if the answer has begun.
    async fn write_rest(&mut self, input: &mut Input, mut reports: Option<&mut reports::Sender>) {
        while input.end().is_none() {
            if let Some(reports) = &mut reports {
                reports.send(self.reporter.take());
                if let Err(problem) = reports.until_room().await {
                    return self.end_with(problem);
                }
            }
            if let Err(problem) = self.write_next(input).await {
                return self.end_with(problem);
            }
        }
        if let Some(Err(problem)) = input.end() {
            self.report_failure(problem);
        }
    }

    /// The response may have the status 200, so the metrics count the failure by itself.
    fn report_failure(&mut self, problem: &RestApiError) {
        self.gateway.counters.count_response("failed_record", problem.status);
        self.reporter.add_failure(problem);
    }

    fn end_with(&mut self, problem: RestApiError) {
        let message = format!("nothing is stored from this record on: {}", problem.message);
        self.report_failure(&RestApiError { message, ..problem });
    }

    /// Writes the next group of records, and reports them. After an error none of them is written or reported.
    async fn write_next(&mut self, input: &mut Input) -> Result<(), RestApiError> {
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
        if self.is_stream && self.place.is_none() && self.began.elapsed() >= LASTING_AFTER {
            self.place = Some(self.gateway.writer.open_streams.take(&self.caller, 1)?);
        }
        if self.is_stream && self.gateway.is_stopping() {
            return Err(node_stops());
        }
        self.caller.check_write(&self.topic)
    }

    async fn write_group(&mut self, texts: Vec<Vec<u8>>) -> Result<(), RestApiError> {
        self.check_running()?;
        // A quota slows a stream down. A whole body was charged at once.
        while self.is_stream && self.caller.admit_write(texts.iter().map(Vec::len).sum()).await.is_err() {
            sleep(CHECK_INTERVAL).await;
            self.check_running()?;
        }
        let room = reserve(&self.gateway, texts.iter().map(|text| estimate_memory_bytes(text)).sum()).await?;
        let now = self.gateway.node.clock().timestamp();
        let sender = self.caller.clone();
        let read = move |text: Vec<u8>| {
            let request = v3::parse(&text, now)?;
            sender.check_sent(&request.draft).map(|()| request)
        };
        let parse = move || Ok(Vec::from_iter(texts.into_iter().map(read)));
        let requests = compute(&self.gateway, &self.caller, &room, parse).await?;
        self.write_parsed(requests, &room, now).await
    }

    async fn write_parsed(
        &mut self,
        requests: Vec<Result<ParsedRecord, RestApiError>>,
        room: &Room,
        now: Timestamp,
    ) -> Result<(), RestApiError> {
        let gateway = self.gateway.clone();
        let caller = self.caller.clone();
        let topic = self.topic.clone();
        let mut encoder = Encoder::new(&gateway, &caller, &topic, self.avro_json);
        // Only a valid record creates the topic.
        let mut found: Option<Arc<Destination>> = None;
        let mut checked = Checked::default();
        for request in requests {
            let encoded = match (request, self.outage.clone()) {
                (Err(problem), _) | (_, Some(problem)) => Err(problem),
                (Ok(request), None) => encode(&mut encoder, request).await,
            };
            let admitted = match (encoded, &found) {
                (Err(problem), _) => Err(problem),
                (Ok(encoded), Some(known)) => self.admit(encoded, known, now).await,
                (Ok(encoded), None) => {
                    let known = found.insert(destination(&gateway, &caller, &topic).await?);
                    self.admit(encoded, known, now).await
                }
            };
            if let Err(problem @ RestApiError { status: 503, .. }) = &admitted {
                self.outage = Some(problem.clone());
            }
            checked.verdicts.push(admitted.map(|request| {
                let description = request.describe();
                checked.bytes += request.draft.record.size_bytes();
                checked.drafts.push(request.draft);
                description
            }));
            // A schema's defaults can make records far larger than their JSON.
            if checked.bytes > room.num_permits() {
                self.store(std::mem::take(&mut checked), found.as_deref(), room).await;
            }
            real_tokio::task::coop::consume_budget().await;
        }
        self.store(checked, found.as_deref(), room).await;
        Ok(())
    }

    /// Checks a record. Only one that passes registers its schemas, the value's first.
    async fn admit(
        &self,
        (mut request, parts): Unregistered,
        destination: &Destination,
        now: Timestamp,
    ) -> Result<ParsedRecord, RestApiError> {
        self.caller.check_key(request.draft.record.key.as_deref())?;
        destination.target.check(&request.draft, now)?;
        for (part, encoded) in parts.into_iter().rev() {
            let (mut data, used) = Box::pin(encoded.register(&self.gateway, &self.caller)).await?;
            *data_of(&mut request.draft, part) = data.pop().flatten();
            request.encodings[part as usize] = PartEncoding::Encoded(used);
        }
        Ok(request)
    }

    async fn store(&mut self, checked: Checked, destination: Option<&Destination>, room: &Room) {
        let mut room = room.clone();
        let outcomes = match (destination, enlarge(&self.gateway, &mut room, checked.bytes)) {
            (Some(destination), Ok(())) => {
                self.gateway.writer.write(destination, checked.drafts, &room).await
            }
            (_, Err(problem)) => vec![RecordOutcome::Rejected(Arc::new(problem)); checked.drafts.len()],
            (None, _) => Vec::new(),
        };
        let mut outcomes = outcomes.into_iter();
        for verdict in checked.verdicts {
            let stored = verdict.and_then(|description| {
                let outcome = outcomes.next().expect("each draft has an outcome");
                if let RecordOutcome::Unknown(why) = &outcome {
                    self.outage =
                        Some(RestApiError::new(RestErrorCode::Unavailable, format!("{why}; try again")));
                }
                Ok((outcome.result()?, description))
            });
            match stored {
                Ok((stored, description)) => self.reporter.add(stored, &description),
                Err(problem) => self.report_failure(&problem),
            }
        }
    }
}

/// A record, and those of its parts that a schema has encoded.
type Unregistered = (ParsedRecord, Vec<(RecordPart, EncodedParts)>);

async fn encode(encoder: &mut Encoder<'_>, mut request: ParsedRecord) -> Result<Unregistered, RestApiError> {
    let mut parts = Vec::new();
    for (part, encoding) in PARTS.into_iter().zip(&request.encodings) {
        let PartEncoding::Pending(choice) = encoding else { continue };
        let data = data_of(&mut request.draft, part);
        let place = |_, part: RecordPart| format!("{}.data", part.name());
        let encoded = Box::pin(encoder.encode(part, choice, vec![data.take()], place)).await;
        let encoded = encoded.map_err(|problem| v3::suggest_type(choice, problem))?;
        *data = encoded.bytes_of(0).map(Bytes::copy_from_slice);
        parts.push((part, encoded));
    }
    Ok((request, parts))
}
