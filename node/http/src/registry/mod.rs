//! The schema registry's port: it finds out who asks, reads the body, and hands the call to the broker.

mod headers;

use crate::port::body::{self, BodyError, Content};
use crate::port::headers::{BASIC_CHALLENGE, accepted_credentials};
use crate::port::{self, Boxed, Entry, Port, Service, Visit};
use bytes::Bytes;
use highwater_broker::schemas::{SchemaCall, SchemaRegistryService};
use highwater_broker::security::HttpClient;
use highwater_core::security::ANONYMOUS;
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

/// How long a client may read nothing of its response.
const STALL_MAX: Duration = Duration::from_secs(300);
/// The memory for the bodies of all requests under way.
const BODIES_BYTES_MAX: usize = 128 << 20;

/// Finds a node's registry, with the runtime on which that node runs. A test cluster has none while all its nodes are dead.
pub type FindRegistry = Box<dyn Fn() -> Option<(Arc<SchemaRegistryService>, Handle)> + Send + Sync>;

/// The schema registry's HTTP port.
pub struct RegistryPort {
    port: Port,
    find: FindRegistry,
    entry: Entry,
    bodies: Semaphore,
}

impl fmt::Debug for RegistryPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RegistryPort").field(&self.entry).finish()
    }
}

impl Service for RegistryPort {
    fn port(&self) -> &Port {
        &self.port
    }

    fn exchange(
        self: Arc<Self>,
        visit: Arc<Visit>,
        request: hyper::Request<Incoming>,
    ) -> Boxed<'static, hyper::Response<Content>> {
        Box::pin(async move { self.respond(&visit, request).await })
    }
}

impl RegistryPort {
    /// A port in front of the registry that `find` returns for each request.
    pub fn new(find: FindRegistry, entry: Entry) -> Arc<Self> {
        let port = Port::new("the schema registry", port::Profile::Api { stall_max: STALL_MAX });
        Arc::new(Self { port, find, entry, bodies: Semaphore::new(BODIES_BYTES_MAX) })
    }

    /// Accepts connections until the task is aborted.
    pub async fn serve(self: Arc<Self>, listener: impl Listen, connections_max: usize) {
        port::serve(self, listener, connections_max).await;
    }

    /// Serves one connection to its end.
    pub async fn attend(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: HttpClient,
    ) {
        port::attend(self, Box::new(stream), client).await;
    }

    async fn respond(&self, visit: &Visit, request: hyper::Request<Incoming>) -> hyper::Response<Content> {
        let (head, mut body) = request.into_parts();
        let response = match (self.find)() {
            None => node_is_gone().into(),
            Some((schemas, runtime)) => {
                self.call(&schemas, &runtime, visit, &head, &mut body).await.unwrap_or_else(|problem| {
                    let response = RegistryResponse::from(problem);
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
        http.body(Content::Whole(response.body)).expect("the status and the headers are ours")
    }

    /// The login comes before the body, so that a stranger holds no memory.
    async fn call(
        &self,
        schemas: &Arc<SchemaRegistryService>,
        runtime: &Handle,
        visit: &Visit,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<RegistryResponse, RegistryApiError> {
        headers::refuse_web_pages(&head.method, &head.headers, self.entry.is_local)?;
        let principal = self.identify(schemas, runtime, &visit.client, &head.headers).await?;
        visit.settle();
        let (body, _memory) = self.read(visit, body).await?;
        let method = if head.method == hyper::Method::HEAD { "GET" } else { head.method.as_str() };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let call = SchemaCall {
            method: method.to_owned(),
            target: target.to_owned(),
            body,
            principal,
            host: visit.client.host,
        };
        let schemas = schemas.clone();
        // On the node's own runtime, so that the call ends with a node that a test kills.
        runtime.spawn(async move { schemas.call(call).await }).await.map_err(|_| node_is_gone())
    }

    async fn identify(
        &self,
        schemas: &Arc<SchemaRegistryService>,
        runtime: &Handle,
        client: &HttpClient,
        headers: &HeaderMap,
    ) -> Result<Arc<str>, RegistryApiError> {
        let access = &self.entry.access;
        // No token grants a part of the registry, so ignoring one exposes nothing that the operator has restricted.
        if !access.needs_login && client.certificate_user.is_none() {
            return Ok(ANONYMOUS.into());
        }
        let credentials = accepted_credentials(access, headers)?;
        let (schemas, access, client) = (schemas.clone(), access.clone(), client.clone());
        let login = runtime.spawn(async move { schemas.authenticate(&access, &client, credentials).await });
        Ok(login.await.map_err(|_| node_is_gone())??.principal)
    }

    async fn read(
        &self,
        visit: &Visit,
        body: &mut Incoming,
    ) -> Result<(Bytes, SemaphorePermit<'_>), RegistryApiError> {
        let mut memory = self.bodies.try_acquire_many(0).map_err(|_| RegistryApiError::busy())?;
        let mut reserve = |size: usize| {
            let more = u32::try_from(size - memory.num_permits()).expect("it is below the limit of a body");
            self.bodies.try_acquire_many(more).map(|more| memory.merge(more)).is_ok()
        };
        let bytes =
            body::whole(body, visit, BODY_BYTES_MAX, &mut reserve).await.map_err(|error| match error {
                BodyError::TooLarge => RegistryRequest::body_too_large(),
                BodyError::NoMemory => RegistryApiError::busy(),
                BodyError::Slow => RegistryApiError::new(RegistryErrorCode::SlowBody, error.to_string()),
                BodyError::Broken { .. } => {
                    RegistryApiError::new(RegistryErrorCode::BadRequest, error.to_string())
                }
            })?;
        Ok((bytes.into(), memory))
    }
}

fn node_is_gone() -> RegistryApiError {
    RegistryApiError::new(RegistryErrorCode::NoLeader, "The node behind this port does not run.")
}
