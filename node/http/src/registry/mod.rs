//! The schema registry's port. It authenticates each request, reads the body, and passes the call to the broker.

mod headers;

use crate::port::body::{self, BodyError, ResponseBody};
use crate::port::headers::{BASIC_CHALLENGE, accepted_credentials};
use crate::port::{self, AccessPolicy, BoxFuture, ConnectionContext, Port, Service};
use bytes::Bytes;
use highwater_broker::schemas::{SchemaCall, SchemaRegistryService};
use highwater_broker::security::HttpClient;
use highwater_net_tcp::Listen;
use highwater_registry::{
    BODY_BYTES_MAX, RegistryApiError, RegistryErrorCode, RegistryRequest, RegistryResponse,
};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap};
use hyper::http::request::Parts;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How long the port waits for a client that has stopped reading its response.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// The memory for the bodies of all requests in flight.
const BODIES_BYTES_MAX: usize = 128 << 20;

/// Returns a node's registry and that node's runtime, or `None` while all nodes of a test cluster are down.
pub type FindRegistry = Box<dyn Fn() -> Option<(Arc<SchemaRegistryService>, Handle)> + Send + Sync>;

/// The schema registry's HTTP port.
pub struct RegistryPort {
    port: Port,
    find: FindRegistry,
    policy: AccessPolicy,
    bodies: Semaphore,
}

impl fmt::Debug for RegistryPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RegistryPort").field(&self.policy).finish()
    }
}

impl Service for RegistryPort {
    fn port(&self) -> &Port {
        &self.port
    }

    fn exchange(
        self: Arc<Self>,
        context: Arc<ConnectionContext>,
        request: hyper::Request<Incoming>,
    ) -> BoxFuture<'static, hyper::Response<ResponseBody>> {
        Box::pin(async move { self.respond(&context, request).await })
    }
}

impl RegistryPort {
    /// Creates a port that calls `find` for each request to locate the registry.
    pub fn new(find: FindRegistry, policy: AccessPolicy) -> Arc<Self> {
        let port =
            Port::new("the schema registry", port::Profile::Api { stall_timeout: WRITE_STALL_TIMEOUT });
        Arc::new(Self { port, find, policy, bodies: Semaphore::new(BODIES_BYTES_MAX) })
    }

    /// Accepts connections until the task is aborted.
    pub async fn serve(self: Arc<Self>, listener: impl Listen, connections_max: usize) {
        port::serve(self, listener, connections_max).await;
    }

    /// Serves one connection until it closes.
    pub async fn serve_connection(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: HttpClient,
    ) {
        port::serve_connection(self, Box::new(stream), client).await;
    }

    async fn respond(
        &self,
        context: &ConnectionContext,
        request: hyper::Request<Incoming>,
    ) -> hyper::Response<ResponseBody> {
        let (head, mut body) = request.into_parts();
        let response = match (self.find)() {
            None => node_down_error().into(),
            Some((schemas, runtime)) => {
                self.call(&schemas, &runtime, context, &head, &mut body).await.unwrap_or_else(|error| {
                    let response = RegistryResponse::from(error);
                    schemas.count_response(&response);
                    response
                })
            }
        };
        let mut http = hyper::Response::builder()
            .status(response.status)
            .header(header::CONTENT_TYPE, headers::media_type(&head.headers))
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        if response.status == hyper::StatusCode::UNAUTHORIZED {
            http = http.header(header::WWW_AUTHENTICATE, BASIC_CHALLENGE);
        }
        if !body::discard(&mut body, head.headers.contains_key(header::EXPECT)).await {
            http = http.header(header::CONNECTION, "close");
        }
        http.body(ResponseBody::Full(response.body)).expect("the status and the headers are valid")
    }

    /// Authenticates before it reads the body, so that an unauthenticated client cannot occupy memory.
    async fn call(
        &self,
        schemas: &Arc<SchemaRegistryService>,
        runtime: &Handle,
        context: &ConnectionContext,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<RegistryResponse, RegistryApiError> {
        headers::refuse_web_pages(&head.method, &head.headers, self.policy.is_local)?;
        let principal = self.authenticate(schemas, runtime, &context.client, &head.headers).await?;
        context.mark_active();
        let (body, _memory) = self.read(context, body).await?;
        let method = if head.method == hyper::Method::HEAD { "GET" } else { head.method.as_str() };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let call = SchemaCall {
            method: method.to_owned(),
            target: target.to_owned(),
            body,
            principal,
            host: context.client.host,
        };
        let schemas = schemas.clone();
        // Use the node's runtime, so that a test that kills the node also cancels the call.
        runtime.spawn(async move { schemas.call(call).await }).await.map_err(|_| node_down_error())
    }

    async fn authenticate(
        &self,
        schemas: &Arc<SchemaRegistryService>,
        runtime: &Handle,
        client: &HttpClient,
        headers: &HeaderMap,
    ) -> Result<Arc<str>, RegistryApiError> {
        let access = &self.policy.access;
        // A registry that requires no authentication ignores a token, unless the client also presents a
        // certificate. No token grants a part of the registry, so ignoring one exposes nothing that the
        // operator has restricted.
        let is_anonymous = !access.needs_login && client.certificate_user.is_none();
        let credentials = if is_anonymous { None } else { accepted_credentials(access, headers)? };
        let (schemas, access, client) = (schemas.clone(), access.clone(), client.clone());
        let login = runtime.spawn(async move { schemas.authenticate(&access, &client, credentials).await });
        Ok(login.await.map_err(|_| node_down_error())??.principal)
    }

    async fn read(
        &self,
        context: &ConnectionContext,
        body: &mut Incoming,
    ) -> Result<(Bytes, SemaphorePermit<'_>), RegistryApiError> {
        let mut memory = self.bodies.try_acquire_many(0).map_err(|_| RegistryApiError::busy())?;
        let mut reserve = |size: usize| {
            let more = u32::try_from(size - memory.num_permits()).expect("it is below the limit of a body");
            self.bodies.try_acquire_many(more).map(|more| memory.merge(more)).is_ok()
        };
        let bytes = body::read_to_end(body, context, BODY_BYTES_MAX, &mut reserve).await.map_err(
            |error| match error {
                BodyError::TooLarge => RegistryRequest::body_too_large(),
                BodyError::NoMemory => RegistryApiError::busy(),
                BodyError::TimedOut => RegistryApiError::new(RegistryErrorCode::SlowBody, error.to_string()),
                BodyError::Malformed { .. } => {
                    RegistryApiError::new(RegistryErrorCode::BadRequest, error.to_string())
                }
            },
        )?;
        Ok((bytes.into(), memory))
    }
}

fn node_down_error() -> RegistryApiError {
    RegistryApiError::new(RegistryErrorCode::NoLeader, "The node behind this port is not running.")
}
