//! Searching a whole topic or a span of it, and exporting the hits. A search lasts as long as somebody reads its answer.

mod export;
mod hits;
mod thread;

use super::decoding::Schemas;
use super::records::{self, Asked};
use super::viewer::Viewer;
use super::{Looking, answer, live};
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
use highwater_operations::client::Client;
use highwater_records::search::{self, News, Order, Plan};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use thread::SearchThread;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// A reader who pauses longer loses the search, so that others can have one.
const READER_PAUSE_MAX: Duration = Duration::from_secs(60);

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
    /// A file has no marks for records of aborted and open transactions, so it has those only if this is set.
    #[serde(default)]
    uncommitted: bool,
}

/// Why an answer breaks off.
#[derive(Debug, thiserror::Error)]
enum Break {
    #[error("nobody reads the answer")]
    Unread,
    #[error("the search has stopped")]
    Stopped,
    #[error("{0}")]
    Gap(String),
    #[error(transparent)]
    Failed(CliError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// A search as its answer sees it.
struct Running {
    client: Client,
    schemas: Arc<Schemas>,
    news: mpsc::Receiver<News>,
    reader: mpsc::Sender<Bytes>,
}

impl Running {
    async fn write(&self, bytes: Vec<u8>) -> Result<(), Break> {
        match timeout(READER_PAUSE_MAX, self.reader.send(bytes.into())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Break::Unread),
        }
    }
}

async fn search(
    Looking(viewer): Looking,
    Extension(thread): Extension<Arc<SearchThread>>,
    Query(wanted): Query<Wanted>,
    asked: Result<Query<Asked>, QueryRejection>,
) -> Response {
    let prepared = async { prepare(&viewer, Asked::of_query(asked)?, &wanted).await };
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
    asked: Asked,
    wanted: &Wanted,
) -> Result<(thread::Job, Response), CliError> {
    let export = wanted.export;
    let isolation = if export.is_some() && !wanted.uncommitted {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    };
    let span = records::span(viewer, &asked, isolation).await?;
    if export.is_some()
        && let Some(gap) = &span.gap
    {
        return Err(CliError::new(gap));
    }
    let held_offsets = span.held_offsets;
    let order = if export.is_some() { Order::OldestFirst } else { span.order };
    let plan = Plan::new(span.ranges.clone(), order, span.source);
    let listing = hits::Listing::new(span, plan.offsets(), asked.count());
    // Connections belong to the thread that first uses them, so these carry the records past the admin port's.
    let client = viewer.new_client()?;
    let schemas = viewer.schemas()?;
    let (teller, news) = mpsc::channel(1);
    let (reader, written) = mpsc::channel(1);
    let (complete, is_complete) = oneshot::channel();
    let searching = search::run(client.clone(), plan, asked.filter, schemas.clone(), teller);
    let running = Running { client, schemas, news, reader: reader.clone() };
    let answering = async move {
        match export {
            Some(format) => export::write(running, format).await,
            None => listing.write(running).await,
        }
    };
    let job = async move {
        let searched = async {
            searching.await;
            reader.closed().await;
        };
        tokio::select! {
            biased;
            () = reader.closed() => {}
            outcome = answering => match outcome {
                Ok(()) => _ = complete.send(()),
                Err(why) => tracing::info!(topic = asked.topic, %why, "a search or an export of the web UI has broken off"),
            },
            () = searched => {}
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

async fn subject_of(Looking(viewer): Looking, Query(named): Query<records::NamedSchema>) -> Response {
    answer(records::subject_of(&viewer, &named).await)
}
