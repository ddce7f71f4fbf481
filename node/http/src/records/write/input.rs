//! The body of a request of version 3, as groups of records that are written together.

use crate::records::caller::{Caller, Share};
use crate::records::{Gateway, RequestBody};
use bytes::Bytes;
use highwater_rest::write::RecordSplitter;
use highwater_rest::{RestApiError, RestErrorCode};
use std::time::Duration;
use tokio::time::Instant;

const GROUP_RECORDS_MAX: usize = 1000;

/// The most that is read ahead of a stream.
const GROUP_BYTES_MAX: usize = 64 << 10;

/// What a stream may hold without a share of the node's limit. Small records pass however much others hold.
const FREE_BYTES: usize = 16 << 10;

/// A record that has begun must grow by [`FREE_BYTES`], or end, within this time.
const PROGRESS_TIME_MAX: Duration = Duration::from_secs(30);

/// The most that is split before other tasks get a turn.
const TURN_BYTES: usize = 64 << 10;

pub(super) struct Input {
    /// `None` if the body has arrived whole.
    stream: Option<(RequestBody, Share)>,
    /// What has arrived, and is not split yet.
    piece: Bytes,
    splitter: RecordSplitter,
    records: Vec<Vec<u8>>,
    records_bytes: usize,
    /// Of the group that is being written.
    taken_bytes: usize,
    /// When the unfinished record last made progress, and its size then.
    progress: (Instant, usize),
    /// Why no record follows `records`.
    end: Option<Result<(), RestApiError>>,
}

impl Input {
    pub(super) fn whole(gateway: &Gateway, body: Bytes) -> Self {
        Self {
            stream: None,
            piece: body,
            splitter: RecordSplitter::new(gateway.settings.request_bytes_max),
            records: Vec::new(),
            records_bytes: 0,
            taken_bytes: 0,
            progress: (Instant::now(), 0),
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
        let has_all =
            |input: &Self| input.stream.is_some() && input.piece.is_empty() && !input.records.is_empty();
        while self.takes_more() && !has_all(self) {
            self.step().await;
        }
    }

    /// Reads the next group while the last one is written. Cancel-safe.
    pub(super) async fn read_ahead(&mut self) {
        while self.takes_more() {
            self.step().await;
        }
    }

    fn takes_more(&self) -> bool {
        let has_room = self.stream.is_none() || self.records_bytes < GROUP_BYTES_MAX;
        self.end.is_none() && self.records.len() < GROUP_RECORDS_MAX && has_room
    }

    async fn step(&mut self) {
        if self.piece.is_empty() {
            let next = match &mut self.stream {
                Some((body, _)) => body.next().await,
                None => Ok(None),
            };
            match next {
                Ok(Some(piece)) => self.piece = piece,
                Ok(None) => self.end = Some(self.splitter.finish()),
                Err(problem) => self.end = Some(Err(problem)),
            }
        } else if let Err(problem) = self.split() {
            self.end = Some(Err(problem));
        } else if !self.piece.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    fn split(&mut self) -> Result<(), RestApiError> {
        let turn_bytes = self.piece.len().min(TURN_BYTES);
        let mut turn = self.piece.slice(..turn_bytes);
        while !turn.is_empty() && self.takes_more() {
            if self.splitter.partial_bytes() == 0 {
                self.progress = (Instant::now(), 0);
            }
            if let Some(record) = self.splitter.split(&mut turn)? {
                self.records_bytes += record.len();
                self.records.push(record);
            }
        }
        // An empty slice lets go of the body's memory.
        self.piece = self.piece.slice(turn_bytes - turn.len()..);
        if self.splitter.partial_bytes() >= self.progress.1 + FREE_BYTES {
            self.progress = (Instant::now(), self.splitter.partial_bytes());
        }
        self.count_memory()
    }

    fn count_memory(&mut self) -> Result<(), RestApiError> {
        let Some((_, share)) = &mut self.stream else { return Ok(()) };
        let bytes = self.taken_bytes + self.records_bytes + self.splitter.partial_bytes();
        share.resize(bytes.saturating_sub(FREE_BYTES))
    }

    /// The time in which the node has not read does not count against the client.
    pub(super) fn resume(&mut self) {
        self.progress.0 = Instant::now();
    }

    /// Refuses a record that arrives too slowly. Between records a stream may pause.
    pub(super) fn check_progress(&self) -> Result<(), RestApiError> {
        if self.splitter.partial_bytes() == 0 || self.progress.0.elapsed() < PROGRESS_TIME_MAX {
            return Ok(());
        }
        let why = format!("its closing brace has not come within {} s", PROGRESS_TIME_MAX.as_secs());
        Err(RestApiError::new(RestErrorCode::RequestTimeout, self.splitter.fatal_error(&why).message))
    }

    /// The records that wait. Their memory counts until [`Self::release`].
    pub(super) fn take(&mut self) -> Vec<Vec<u8>> {
        self.taken_bytes = std::mem::take(&mut self.records_bytes);
        std::mem::take(&mut self.records)
    }

    pub(super) fn release(&mut self) {
        self.taken_bytes = 0;
        // It can fail only if it has failed before, which has ended the input.
        let _ = self.count_memory();
    }

    /// Drops the rest of the body as it arrives.
    pub(super) fn discard(self) -> impl Future<Output = ()> {
        let body = self.stream.map(|(body, _)| body);
        async {
            let Some(mut body) = body else { return };
            while let Ok(Some(_)) = body.next().await {}
        }
    }

    /// How the body has ended, once all its records are taken.
    pub(super) const fn end(&self) -> Option<&Result<(), RestApiError>> {
        if self.records.is_empty() { self.end.as_ref() } else { None }
    }
}
