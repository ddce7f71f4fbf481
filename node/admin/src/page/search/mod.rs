//! Searches a topic or a range of it, and exports the hits. A search is cancelled when its client stops reading.

mod export;
mod hits;
mod thread;

use super::records::{OpenQuery, Previewer, RecordQuery, check_topic_id};
use super::viewer::Viewer;
use super::{ReadAccess, live, respond, schemas};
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
use highwater_records::reader::search::Search;
use highwater_records::reader::{Order, ReaderOptions, RecordReader, Shortlist, SortKey, offset_count};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use thread::SearchThread;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// A search is aborted if its client does not read for this long, which frees its permit for others.
const READER_PAUSE_MAX: Duration = Duration::from_secs(60);

const SEARCH_OPTIONS: ReaderOptions = ReaderOptions {
    isolation: Isolation::ReadUncommitted,
    // `Search` lowers these limits unless it reads many partitions.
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

/// The parameters that a search has in addition to its [`RecordQuery`].
#[derive(Debug, Deserialize)]
struct SearchOptions {
    /// If set, the response is a file with all hits.
    export: Option<export::Format>,
    /// Whether an export includes the records of aborted and open transactions.
    #[serde(default)]
    uncommitted: bool,
    /// `timestamp:partition:offset` of the previous page's last hit.
    after: Option<String>,
    /// If set, the request fails once another topic has taken the name.
    topic_id: Option<String>,
}

impl SearchOptions {
    fn page_start(&self) -> Result<Option<SortKey>, CliError> {
        let Some(text) = &self.after else { return Ok(None) };
        let numbers: Option<Vec<i64>> = text.split(':').map(|number| number.parse().ok()).collect();
        let key = numbers.and_then(|numbers| SortKey::try_from(numbers).ok());
        key.map(Some).ok_or_else(|| CliError::usage(format!("'{text}' is not timestamp:partition:offset")))
    }
}

/// The reason why a response is aborted.
#[derive(Debug, thiserror::Error)]
enum AbortReason {
    #[error("the client has stopped reading the response")]
    ClientStalled,
    #[error("{0}")]
    Gap(String),
    #[error(transparent)]
    Failed(#[from] CliError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// A running search and the channel to its response body.
struct RunningSearch {
    search: Search,
    reader: RecordReader,
    previewer: Previewer,
    response: mpsc::Sender<Bytes>,
}

impl RunningSearch {
    #[expect(
        clippy::needless_pass_by_ref_mut,
        reason = "`Search` is not `Sync`, and this future must be `Send`"
    )]
    async fn write(&mut self, bytes: Vec<u8>) -> Result<(), AbortReason> {
        match timeout(READER_PAUSE_MAX, self.response.send(bytes.into())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(AbortReason::ClientStalled),
        }
    }
}

async fn search(
    ReadAccess(viewer): ReadAccess,
    Extension(thread): Extension<Arc<SearchThread>>,
    Query(options): Query<SearchOptions>,
    query: Result<Query<RecordQuery>, QueryRejection>,
) -> Response {
    let prepared = async { prepare(&viewer, RecordQuery::extract(query)?, &options).await };
    let (job, response) = match prepared.await {
        Ok(prepared) => prepared,
        Err(error) => return live::cli_error_response(StatusCode::BAD_REQUEST, &error),
    };
    if let Err(error) = thread.start(job).await {
        return live::error_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string());
    }
    live::unbuffered(response)
}

/// Returns the job for the search thread, and the response that the job writes.
async fn prepare(
    viewer: &Viewer,
    query: RecordQuery,
    options: &SearchOptions,
) -> Result<(thread::Job, Response), CliError> {
    let export = options.export;
    let isolation = if export.is_some() && !options.uncommitted {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    };
    let open = query.open(viewer, ReaderOptions { isolation, ..SEARCH_OPTIONS }).await?;
    check_topic_id(viewer, &query.topic, options.topic_id.as_deref()).await?;
    let range = open.resolve_all().await?;
    let order = if export.is_some() { Order::OldestFirst } else { open.order() };
    let previewer = open.previewer();
    let OpenQuery { reader, selector, offline, .. } = open;
    if let Some(message) = export.and(offline.as_ref()) {
        return Err(CliError::new(message));
    }
    let unstable_offsets = offset_count(&range.unstable);
    let shortlist = Shortlist::new(order, query.limit()).starting_after(options.page_start()?);
    let listing = hits::Listing::new(shortlist, range.notes, offline);
    // A connection belongs to the thread that first uses it, so new ones keep the records off the admin port's thread.
    let reader = reader.with_client(viewer.new_client()?);
    let (sender, written) = mpsc::channel(1);
    let (complete, is_complete) = oneshot::channel();
    let search = Search::new(reader.clone(), &range.offsets, order, selector);
    let running = RunningSearch { search, reader, previewer, response: sender.clone() };
    let responding = async move {
        match export {
            Some(format) => export::write(running, format, isolation).await,
            None => listing.write(running).await,
        }
    };
    let job = async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            outcome = responding => match outcome {
                Ok(()) => _ = complete.send(()),
                Err(error) => tracing::info!(topic = query.topic, why = %error, "a search or an export of the web UI was aborted"),
            },
        }
    };
    let kind = export.unwrap_or(export::Format::Jsonl).media_type();
    let mut response = ([(header::CONTENT_TYPE, kind)], body(written, is_complete)).into_response();
    if export.is_some() {
        response.headers_mut().insert("highwater-held-offsets", unstable_offsets.into());
        response.headers_mut().insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    Ok((Box::pin(job), response))
}

/// Ends an incomplete body with an error, so that a client cannot mistake a partial export for a complete one.
fn body(written: mpsc::Receiver<Bytes>, is_complete: oneshot::Receiver<()>) -> Body {
    Body::from_stream(stream::unfold(Some((written, is_complete)), |state| async move {
        let (mut written, is_complete) = state?;
        match written.recv().await {
            Some(bytes) => Some((Ok(bytes), Some((written, is_complete)))),
            None => {
                // Yield so that the connection flushes its buffer, which it would discard on an error.
                tokio::task::yield_now().await;
                is_complete.await.err().map(|error| (Err(error), None))
            }
        }
    }))
}

async fn subject_of(ReadAccess(viewer): ReadAccess, Query(named): Query<schemas::SchemaIdQuery>) -> Response {
    respond(schemas::subject_of(&viewer, &named).await)
}
