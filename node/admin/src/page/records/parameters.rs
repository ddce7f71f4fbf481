//! Rejects unknown query parameters on the record routes, where a misspelled filter would select every record, and
//! on all routes that change something, where an ignored `dry_run` would do more than the client has asked.

use crate::page::live::error_response;
use axum::extract::{Query, Request};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

const RANGE: &[&str] =
    &["topic", "partition", "from", "until", "at", "committed", "order", "count", "columns"];
const FILTER: &[&str] = &["text", "key", "key_hex", "header", "where"];
const CODEC: &[&str] = &["key_format", "value_format", "avro_json"];
const PAGING: &[&str] = &["before", "jump"];
const POSITION: &[&str] = &["topic", "partition", "offset", "topic_id"];
const CACHE_BUSTERS: &[&str] = &["t", "ts", "v", "cb", "rand", "nocache", "cachebust", "cachebuster"];

pub(in crate::page) async fn reject_unknown_parameters(
    Query(parameters): Query<Vec<(String, String)>>,
    request: Request,
    next: Next,
) -> Response {
    if let Some(known) = known_parameters(request.method(), request.uri().path())
        && let Some((name, _)) =
            parameters.iter().find(|(name, _)| !known.contains(&name.as_str()) && !is_cache_buster(name))
    {
        let accepted =
            if known.is_empty() { "its fields in the request's body".to_owned() } else { known.join(", ") };
        let message = format!("the query parameter `{name}` is unknown; this route takes {accepted}");
        return error_response(StatusCode::BAD_REQUEST, &message);
    }
    next.run(request).await
}

fn known_parameters(method: &Method, path: &str) -> Option<Vec<&'static str>> {
    let groups: &[&[&str]] = match path {
        "/api/records" if *method != Method::POST => &[RANGE, PAGING, FILTER, CODEC],
        "/api/letters" => &[RANGE, PAGING, FILTER, CODEC, &["group"]],
        "/api/search" => &[RANGE, FILTER, CODEC, &["after", "export", "uncommitted", "topic_id"]],
        "/api/record" => &[POSITION, CODEC],
        "/api/send-again" | "/api/send-edited" => &[POSITION],
        _ if !method.is_safe() => &[],
        _ => return None,
    };
    Some(groups.concat())
}

fn is_cache_buster(name: &str) -> bool {
    name.starts_with(|first: char| first == '_' || first.is_ascii_digit())
        || CACHE_BUSTERS.iter().any(|buster| buster.eq_ignore_ascii_case(name))
}
