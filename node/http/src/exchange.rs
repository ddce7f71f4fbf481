//! One request and its response.

use crate::{RegistryPort, headers};
use bytes::Bytes;
use highwater_broker::schemas::{SchemaCall, Schemas};
use highwater_broker::security::HttpClient;
use highwater_core::security::ANONYMOUS;
use highwater_net_tcp::Seat;
use highwater_registry::{BODY_BYTES_MAX, Code, Problem, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderMap};
use hyper::http::request::Parts;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

/// How long a body may take to arrive.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long the body of a refused request is read and dropped.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(2);

impl RegistryPort {
    pub(crate) async fn exchange(
        &self,
        client: &HttpClient,
        seat: Option<&Seat>,
        request: hyper::Request<Incoming>,
    ) -> hyper::Response<Full<Bytes>> {
        let (head, mut body) = request.into_parts();
        let response = match (self.find)() {
            None => node_is_gone().into(),
            Some((schemas, runtime)) => self
                .call(&schemas, &runtime, client, seat, &head, &mut body)
                .await
                .unwrap_or_else(|problem| {
                    let response = Response::from(problem);
                    schemas.count(&response);
                    response
                }),
        };
        // A client that still sends would see a broken connection in the place of the refusal.
        if !body.is_end_stream() && !head.headers.contains_key(header::EXPECT) {
            let _ = timeout(DISCARD_TIME_MAX, async { while let Some(Ok(_)) = body.frame().await {} }).await;
        }
        let mut http = hyper::Response::builder()
            .status(response.status)
            .header(header::CONTENT_TYPE, headers::media_type(&head.headers))
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        if response.status == hyper::StatusCode::UNAUTHORIZED {
            http = http.header(header::WWW_AUTHENTICATE, "Basic realm=\"Highwater\", charset=\"UTF-8\"");
        }
        http.body(Full::new(response.body)).expect("the status and the headers are ours")
    }

    /// The login comes before the body, so that a stranger holds no memory.
    async fn call(
        &self,
        schemas: &Arc<Schemas>,
        runtime: &Handle,
        client: &HttpClient,
        seat: Option<&Seat>,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<Response, Problem> {
        headers::refuse_web_pages(&head.method, &head.headers, self.entry.is_local)?;
        let principal = self.identify(schemas, runtime, client, &head.headers).await?;
        if let Some(seat) = seat {
            seat.settle();
        }
        let (body, _memory) = timeout(BODY_TIME_MAX, self.read(body)).await.map_err(|_| {
            Problem::new(
                Code::SlowBody,
                format!("The body has not arrived within {} s.", BODY_TIME_MAX.as_secs()),
            )
        })??;
        let method = if head.method == hyper::Method::HEAD { "GET" } else { head.method.as_str() };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let call = SchemaCall {
            method: method.to_owned(),
            target: target.to_owned(),
            body,
            principal,
            host: client.host,
        };
        let schemas = schemas.clone();
        // On the node's own runtime, so that the call ends with a node that a test kills.
        runtime.spawn(async move { schemas.call(call).await }).await.map_err(|_| node_is_gone())
    }

    async fn identify(
        &self,
        schemas: &Arc<Schemas>,
        runtime: &Handle,
        client: &HttpClient,
        headers: &HeaderMap,
    ) -> Result<Arc<str>, Problem> {
        let access = &self.entry.access;
        if !access.needs_login && client.certified.is_none() {
            return Ok(ANONYMOUS.into());
        }
        // Where nobody logs in, a password that a client was given for another registry does no harm.
        let credentials = if access.needs_login { headers::credentials(headers)? } else { None };
        let (schemas, access, client) = (schemas.clone(), access.clone(), client.clone());
        let login = runtime.spawn(async move { schemas.log_in(&access, &client, credentials).await });
        Ok(login.await.map_err(|_| node_is_gone())??.principal)
    }

    /// Memory is taken as the bytes arrive, so that a length alone holds none.
    async fn read(&self, body: &mut Incoming) -> Result<(Bytes, SemaphorePermit<'_>), Problem> {
        if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
            return Err(Request::body_too_large());
        }
        let take = |bytes: u32| self.bodies.try_acquire_many(bytes).map_err(|_| Problem::busy());
        let mut memory = take(0)?;
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| {
                Problem::new(Code::BadRequest, format!("The body cannot be read: {error}."))
            })?;
            let Ok(data) = frame.into_data() else { continue };
            if bytes.len() + data.len() > BODY_BYTES_MAX {
                return Err(Request::body_too_large());
            }
            memory.merge(take(u32::try_from(data.len()).expect("it is below the limit of a body"))?);
            bytes.extend_from_slice(&data);
        }
        Ok((bytes.into(), memory))
    }
}

fn node_is_gone() -> Problem {
    Problem::new(Code::NoLeader, "The node behind this port does not run.")
}
