//! Processes one request: runs the checks that all routes share, calls the handler, and adds the response headers.

use super::request_body::{BodyOwner, UnreadBody};
use super::{
    Call, Gateway, RequestBody, Response, caller, events, instances, origins, stopping_error, topics, write,
};
use crate::port::body::{self, ResponseBody};
use crate::port::headers::{BASIC_CHALLENGE, accepted_credentials, is_browser, text};
use crate::port::{BoxFuture, ConnectionContext, Port, Service};
use highwater_rest::{
    ConsumerRoute, InstanceAction, QueryParameters, RestApiError, RestErrorCode, Route, media,
};
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

impl Service for Gateway {
    fn port(&self) -> &Port {
        &self.port
    }

    fn exchange(
        self: Arc<Self>,
        context: Arc<ConnectionContext>,
        request: hyper::Request<Incoming>,
    ) -> BoxFuture<'static, hyper::Response<ResponseBody>> {
        let (head, body) = request.into_parts();
        Box::pin(exchange(self, context, Arc::new(head), body))
    }

    fn admit(&self, host: IpAddr) -> Result<(), Duration> {
        self.node.throttles().admit_connection(host)
    }

    fn connections(&self) -> Option<&AtomicU64> {
        Some(&self.counters.connections)
    }
}

async fn exchange(
    gateway: Arc<Gateway>,
    context: Arc<ConnectionContext>,
    head: Arc<Parts>,
    body: Incoming,
) -> hyper::Response<ResponseBody> {
    let route = Route::parse(head.method.as_str(), head.uri.path());
    let label = route.as_ref().map_or("other", Route::label);
    let is_stream = matches!(route, Ok(Route::Events { .. }));
    if is_stream || route.as_ref().is_ok_and(is_poll) {
        context.cancel_on_disconnect();
    }
    let (unread, mut rest) = UnreadBody::new(body);
    let outcome = handle_request(&gateway, context, &head, route, unread).await;
    gateway.counters.count_response(
        label,
        outcome.as_ref().map_or_else(|error| error.status, |response| response.status),
    );
    let response = match outcome {
        Ok(response) => response,
        // EventSource stops permanently after any status but 200, and reconnects after a stream that ends.
        Err(error) if is_stream && error.is_retriable() && is_event_source(&head) => {
            Response::json(media::EVENTS, highwater_rest::events::retry_later(&error))
        }
        Err(error) => error.into(),
    };
    let mut http = with_headers(response, &head);
    origins::add_cors_headers(&gateway.settings, &head, http.headers_mut());
    if let Ok(mut rest) = rest.try_recv()
        && !body::discard(&mut rest, head.headers.contains_key(header::EXPECT)).await
    {
        http.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    http
}

/// Authenticates before it reads the body, so that an unauthenticated client cannot occupy memory.
async fn handle_request(
    gateway: &Arc<Gateway>,
    context: Arc<ConnectionContext>,
    head: &Arc<Parts>,
    route: Result<Route, RestApiError>,
    body: UnreadBody,
) -> Result<Response, RestApiError> {
    origins::check(gateway, head)?;
    // A preflight has no credentials. It succeeds for any path, so that a script can read the error for a wrong path.
    if head.method == Method::OPTIONS {
        return Ok(Response::no_content());
    }
    let route = route?;
    let query = QueryParameters::parse(head.uri.query().unwrap_or_default());
    let credentials = accepted_credentials(&gateway.access, &head.headers)?;
    let caller = caller::authenticate(gateway, &context.client, credentials, &route, &query).await?;
    check_capacity(gateway)?;
    context.mark_active();
    let body = RequestBody::new(
        BodyOwner { gateway: gateway.clone(), context, caller: caller.clone() },
        &head.headers,
        body,
    )?;
    let call = Call { caller: caller.clone(), query, body, head: head.clone(), has_tls: gateway.has_tls };
    caller.metered(dispatch(gateway, call, route).as_mut()).await
}

/// Reserves a few connections for rejecting new clients, which would otherwise wait in the listener's backlog.
fn check_capacity(gateway: &Gateway) -> Result<(), RestApiError> {
    if gateway.is_stopping() {
        return Err(stopping_error());
    }
    let requests_max = (gateway.connections_max - gateway.connections_max.div_ceil(32)).max(1);
    if gateway.port.requests_in_flight() >= requests_max {
        let message = format!(
            "This node has {requests_max} requests and streams in flight. Try again later or at another node, or raise its \
             limit of open files (ulimit -n)."
        );
        return Err(RestApiError::new(RestErrorCode::Unavailable, message));
    }
    Ok(())
}

fn dispatch(
    gateway: &Arc<Gateway>,
    call: Call,
    route: Route,
) -> BoxFuture<'_, Result<Response, RestApiError>> {
    match route {
        Route::Root => Box::pin(async { Ok(Response::json(media::V2, "{}")) }),
        Route::Metadata(route) => Box::pin(topics::handle(gateway, call, route)),
        Route::Produce { topic, partition } => Box::pin(write::v2(gateway, call, topic, partition)),
        Route::ProduceV3 { cluster, topic } => Box::pin(write::v3(gateway, call, cluster, topic)),
        Route::Events { topic } => Box::pin(events::open(gateway, call, topic)),
        Route::Consumers { group, call: route } => Box::pin(instances::handle(gateway, call, group, route)),
    }
}

/// A poll must end when its client disconnects, or its records would count as delivered.
const fn is_poll(route: &Route) -> bool {
    matches!(
        route,
        Route::Consumers { call: ConsumerRoute::Instance { action: InstanceAction::Records, .. }, .. }
    )
}

/// Whether the request comes from a browser's `EventSource`, or from another client that resumes in the same way.
fn is_event_source(request: &Parts) -> bool {
    let accepts_events =
        text(&request.headers, "accept").is_some_and(|accept| media::is_listed(accept, media::EVENTS));
    accepts_events && (is_browser(&request.headers) || request.headers.contains_key("last-event-id"))
}

fn with_headers(response: Response, request: &Parts) -> hyper::Response<ResponseBody> {
    let value = HeaderValue::from_static;
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let is_buffered = matches!(response.content, ResponseBody::Full(_));
    let mut http = hyper::Response::new(response.content);
    *http.status_mut() = status;
    let headers = http.headers_mut();
    if response.media == media::EVENTS {
        // Without the character set, Python's requests decodes text as Latin-1.
        headers.insert(header::CONTENT_TYPE, value("text/event-stream; charset=utf-8"));
        headers.insert(header::CONNECTION, value("close"));
    } else if status != StatusCode::NO_CONTENT {
        headers.insert(
            header::CONTENT_TYPE,
            value(media::negotiate(text(&request.headers, "accept"), response.media)),
        );
    }
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, value("nosniff"));
    if !is_buffered {
        // Proxies must neither buffer nor compress a stream.
        headers.insert(header::CACHE_CONTROL, value("no-store, no-transform"));
        headers.insert("x-accel-buffering", value("no"));
    } else if request.method != Method::POST {
        headers.insert(header::CACHE_CONTROL, value("no-store"));
    }
    if status == StatusCode::METHOD_NOT_ALLOWED || request.method == Method::OPTIONS {
        headers.insert(
            header::ALLOW,
            Route::allowed_methods(request.uri.path()).try_into().expect("methods are ASCII"),
        );
    }
    if status == StatusCode::UNAUTHORIZED {
        // For Basic a browser would open its dialog, and send that password with later requests by itself.
        let is_from_web_page =
            ["origin", "referer", "sec-fetch-site"].iter().any(|name| request.headers.contains_key(*name));
        headers.insert(
            header::WWW_AUTHENTICATE,
            value(if is_from_web_page { "Bearer realm=\"Highwater\"" } else { BASIC_CHALLENGE }),
        );
    }
    if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        let delay = response.retry_after.unwrap_or_default();
        let seconds = delay.as_secs().saturating_add((delay.subsec_nanos() > 0).into());
        headers.insert(header::RETRY_AFTER, seconds.max(1).into());
    }
    http
}
