//! Splits the body of a version 3 request into groups of records that are produced together.

use crate::records::caller::{BudgetShare, Caller};
use crate::records::{Gateway, RequestBody};
use bytes::Bytes;
use highwater_rest::write::RecordSplitter;
use highwater_rest::{RestApiError, RestErrorCode};
use std::time::Duration;
use tokio::time::Instant;

const GROUP_RECORDS_MAX: usize = 1000;

/// The read-ahead limit of a stream.
const GROUP_BYTES_MAX: usize = 64 << 10;

/// The bytes that a stream may buffer outside the node's limit, so that small records pass under memory pressure.
const FREE_BYTES: usize = 16 << 10;

/// A partial record must grow by [`FREE_BYTES`], or end, within this time.
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(30);

/// The task yields after it has split this many bytes.
const YIELD_BYTES: usize = 64 << 10;

pub(super) struct RecordInput {
    /// The chunked body and its memory reservation, or `None` if the complete body is already buffered.
    stream: Option<(RequestBody, BudgetShare)>,
    /// Received bytes that the splitter has not consumed yet.
    chunk: Bytes,
    splitter: RecordSplitter,
    records: Vec<Vec<u8>>,
    records_bytes: usize,
    /// The size of the group that is being produced.
    taken_bytes: usize,
    /// When the partial record last made progress.
    progress_at: Instant,
    /// The size of the partial record at `progress_at`.
    progress_bytes: usize,
    /// The result of reading the body, once it has ended or failed.
    end: Option<Result<(), RestApiError>>,
}

impl RecordInput {
    pub(super) fn whole(gateway: &Gateway, body: Bytes) -> Self {
        Self {
            stream: None,
            chunk: body,
            splitter: RecordSplitter::new(gateway.settings.request_bytes_max),
            records: Vec::new(),
            records_bytes: 0,
            taken_bytes: 0,
            progress_at: Instant::now(),
            progress_bytes: 0,
            end: None,
        }
    }

    pub(super) fn stream(
        gateway: &Gateway,
        caller: &Caller,
        body: RequestBody,
    ) -> Result<Self, RestApiError> {
        let share = gateway.writer.arriving_records.take(caller, 0)?;
        Ok(Self { stream: Some((body, share)), ..Self::whole(gateway, Bytes::new()) })
    }

    /// Reads until there is a group or the body ends. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        let is_group_ready =
            |input: &Self| input.stream.is_some() && input.chunk.is_empty() && !input.records.is_empty();
        while self.can_read_more() && !is_group_ready(self) {
            self.step().await;
        }
    }

    /// Reads the next group while the previous one is being produced. Cancel-safe.
    pub(super) async fn read_ahead(&mut self) {
        while self.can_read_more() {
            self.step().await;
        }
    }

    fn can_read_more(&self) -> bool {
        let has_capacity = self.stream.is_none() || self.records_bytes < GROUP_BYTES_MAX;
        self.end.is_none() && self.records.len() < GROUP_RECORDS_MAX && has_capacity
    }

    async fn step(&mut self) {
        if self.chunk.is_empty() {
            let next = match &mut self.stream {
                Some((body, _)) => body.next().await,
                None => Ok(None),
            };
            match next {
                Ok(Some(chunk)) => self.chunk = chunk,
                Ok(None) => self.end = Some(self.splitter.finish()),
                Err(error) => self.end = Some(Err(error)),
            }
        } else if let Err(error) = self.split() {
            self.end = Some(Err(error));
        } else if !self.chunk.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    fn split(&mut self) -> Result<(), RestApiError> {
        let slice_bytes = self.chunk.len().min(YIELD_BYTES);
        let mut slice = self.chunk.slice(..slice_bytes);
        while !slice.is_empty() && self.can_read_more() {
            if self.splitter.partial_bytes() == 0 {
                self.record_progress();
            }
            if let Some(record) = self.splitter.split(&mut slice)? {
                self.records_bytes += record.len();
                self.records.push(record);
            }
        }
        // An empty slice releases the body's memory.
        self.chunk = self.chunk.slice(slice_bytes - slice.len()..);
        if self.splitter.partial_bytes() >= self.progress_bytes + FREE_BYTES {
            self.record_progress();
        }
        self.update_reservation()
    }

    fn record_progress(&mut self) {
        self.progress_at = Instant::now();
        self.progress_bytes = self.splitter.partial_bytes();
    }

    fn update_reservation(&mut self) -> Result<(), RestApiError> {
        let Some((_, share)) = &mut self.stream else { return Ok(()) };
        let bytes = self.taken_bytes + self.records_bytes + self.splitter.partial_bytes();
        share.resize(bytes.saturating_sub(FREE_BYTES))
    }

    /// Restarts the progress timeout, so that time in which the node did not read does not count against the
    /// client.
    pub(super) fn resume(&mut self) {
        self.progress_at = Instant::now();
    }

    /// Fails if a record arrives too slowly. A stream may pause between records.
    pub(super) fn check_progress(&self) -> Result<(), RestApiError> {
        if self.splitter.partial_bytes() == 0 || self.progress_at.elapsed() < PROGRESS_TIME_MAX {
            return Ok(());
        }
        let reason = format!("its closing brace did not arrive within {} s", PROGRESS_TIME_MAX.as_secs());
        Err(RestApiError::new(RestErrorCode::RequestTimeout, self.splitter.fatal_error(&reason).message))
    }

    /// Takes the buffered records. Their memory stays reserved until [`Self::release`].
    pub(super) fn take(&mut self) -> Vec<Vec<u8>> {
        self.taken_bytes = std::mem::take(&mut self.records_bytes);
        std::mem::take(&mut self.records)
    }

    pub(super) fn release(&mut self) {
        self.taken_bytes = 0;
        // Shrinking fails only after an earlier failure, which has already ended the input.
        let _ = self.update_reservation();
    }

    /// Drops the rest of the body as it arrives.
    pub(super) fn discard(self) -> impl Future<Output = ()> {
        let body = self.stream.map(|(body, _)| body);
        async {
            let Some(mut body) = body else { return };
            while let Ok(Some(_)) = body.next().await {}
        }
    }

    /// Returns the result of reading the body, once it has ended and all its records were taken.
    pub(super) const fn end(&self) -> Option<&Result<(), RestApiError>> {
        if self.records.is_empty() { self.end.as_ref() } else { None }
    }
}
