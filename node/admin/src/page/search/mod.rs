//! Searching a whole topic or a span of it, and exporting the hits. A search lasts as long as somebody reads its answer.

mod export;
mod hits;
mod thread;

use super::records::{OpenQuery, RecordQuery};
use super::viewer::Viewer;
use super::{Looking, answer, live, schemas};
use crate::Admin;
use axum::body::Body;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::stream;
use highwater_core::replica::Isolation;
use highwater_operations::CliError;
use highwater_records::codec::Decoder;
use highwater_records::reader::search::Search;
use highwater_records::reader::{Order, ReaderOptions, RecordReader, offset_count};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use thread::SearchThread;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// A reader who pauses longer loses the search, so that others can have one.
const READER_PAUSE_MAX: Duration = Duration::from_secs(60);

const SEARCH_OPTIONS: ReaderOptions = ReaderOptions {
    isolation: Isolation::ReadUncommitted,
    // A producer's request may wait behind a fetch in the broker, so fetches are small.
    fetch_bytes_max: 1 << 20,
    partition_bytes_max: 1 << 20,
    // This is enough for another leader to take over.
    stall_timeout: Some(Duration::from_secs(20)),
    skip_damaged: true,
};

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/api/search", get(search))
        .route("/api/subject-of", get(subject_of))
        .layer(Extension(Arc::new(SearchThread::new())))
}

/// With a format, the answer is a file of all hits.
#[derive(Debug, Deserialize)]
struct Wanted {
    export: Option<export::Format>,
    /// Whether an export includes the records of aborted and open transactions.
    #[serde(default)]
    uncommitted: bool,
}

/// Why an answer breaks off.
#[derive(Debug, thiserror::Error)]
enum Break {
    #[error("nobody reads the answer")]
    Unread,
    #[error("{0}")]
    Gap(String),
    #[error(transparent)]
    Failed(#[from] CliError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// A search as its answer sees it.
struct Running {
    search: Search,
    reader: RecordReader,
    decoder: Decoder,
    response: mpsc::Sender<Bytes>,
}

impl Running {
    async fn write(&mut self, bytes: Vec<u8>) -> Result<(), Break> {
        match timeout(READER_PAUSE_MAX, self.response.send(bytes.into())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Break::Unread),
        }
    }
}

async fn search(
    Looking(viewer): Looking,
    Extension(thread): Extension<Arc<SearchThread>>,
    Query(wanted): Query<Wanted>,
    asked: Result<Query<RecordQuery>, QueryRejection>,
) -> Response {
    let prepared = async { prepare(&viewer, RecordQuery::extract(asked)?, &wanted).await };
    let (job, response) = match prepared.await {
        Ok(prepared) => prepared,
        Err(why) => return live::failed(StatusCode::BAD_REQUEST, &why),
    };
    if let Err(why) = thread.start(job).await {
        return live::refused(StatusCode::SERVICE_UNAVAILABLE, &why.to_string());
    }
    live::unbuffered(response)
}

/// The work for the searches' thread, and the answer that it writes.
async fn prepare(
    viewer: &Viewer,
    asked: RecordQuery,
    wanted: &Wanted,
) -> Result<(thread::Job, Response), CliError> {
    let export = wanted.export;
    let isolation = if export.is_some() && !wanted.uncommitted {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    };
    let open = asked.open(viewer, ReaderOptions { isolation, ..SEARCH_OPTIONS }).await?;
    let range = open.resolve_all().await?;
    let order = if export.is_some() { Order::OldestFirst } else { open.order() };
    let OpenQuery { reader, decoder, selector, offline, .. } = open;
    if let Some(message) = export.and(offline.as_ref()) {
        return Err(CliError::new(message));
    }
    let held_offsets = offset_count(&range.unstable);
    let listing = hits::Listing::new(order, asked.limit(), range.notes, offline);
    // A connection belongs to the thread that first uses it, so new ones keep the records off the admin port's thread.
    let reader = reader.with_client(viewer.new_client()?);
    let (sender, written) = mpsc::channel(1);
    let (complete, is_complete) = oneshot::channel();
    let search = Search::new(reader.clone(), &range.offsets, order, selector);
    let running = Running { search, reader, decoder, response: sender.clone() };
    let answering = async move {
        match export {
            Some(format) => export::write(running, format).await,
            None => listing.write(running).await,
        }
    };
    let job = async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            outcome = answering => match outcome {
                Ok(()) => _ = complete.send(()),
                Err(why) => tracing::info!(topic = asked.topic, %why, "a search or an export of the web UI has broken off"),
            },
        }
    };
    let kind = export.unwrap_or(export::Format::Jsonl).media_type();
    let mut response = ([(header::CONTENT_TYPE, kind)], body(written, is_complete)).into_response();
    if export.is_some() {
        response.headers_mut().insert("highwater-held-offsets", held_offsets.into());
        response.headers_mut().insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    Ok((Box::pin(job), response))
}

/// An answer that is not complete breaks off, so that nobody takes a part of an export for the whole.
fn body(written: mpsc::Receiver<Bytes>, is_complete: oneshot::Receiver<()>) -> Body {
    Body::from_stream(stream::unfold(Some((written, is_complete)), |state| async move {
        let (mut written, is_complete) = state?;
        match written.recv().await {
            Some(bytes) => Some((Ok(bytes), Some((written, is_complete)))),
            None => {
                // The connection sends what it holds while it waits, and would drop it at an error.
                tokio::task::yield_now().await;
                is_complete.await.err().map(|error| (Err(error), None))
            }
        }
    }))
}

async fn subject_of(Looking(viewer): Looking, Query(named): Query<schemas::NamedSchema>) -> Response {
    answer(schemas::subject_of(&viewer, &named).await)
}
