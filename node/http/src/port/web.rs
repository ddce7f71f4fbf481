//! Serves a request handler from another crate, such as an axum router.

use super::body::{BoxError, ResponseBody};
use super::{BoxFuture, ConnectionContext, Port, Profile, Service};
use bytes::Bytes;
use highwater_broker::security::HttpClient;
use highwater_net_tcp::Listen;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::http::Extensions;
use hyper::{Request, Response};
use std::net::SocketAddr;
use std::sync::Arc;

struct WebService {
    port: Port,
    extensions: fn(SocketAddr, &HttpClient) -> Extensions,
    handler: Box<Handler>,
}

type Handler = dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<ResponseBody>> + Send + Sync;

impl Service for WebService {
    fn port(&self) -> &Port {
        &self.port
    }

    fn exchange(
        self: Arc<Self>,
        _: Arc<ConnectionContext>,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<ResponseBody>> {
        (self.handler)(request)
    }

    fn extensions(&self, peer: SocketAddr, client: &HttpClient) -> Extensions {
        (self.extensions)(peer, client)
    }
}

/// Serves `handler` until the task is aborted. `extensions` runs once per connection, and each request gets its result.
///
/// Health probes have no password and must always be able to connect, so beyond `connections_max` a new connection may
/// evict any other. A browser reconnects if its event stream is evicted.
pub async fn serve_web<F, B>(
    title: &'static str,
    listener: impl Listen,
    connections_max: usize,
    extensions: fn(SocketAddr, &HttpClient) -> Extensions,
    handler: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static,
) where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let handler: Box<Handler> = Box::new(move |request| {
        let response = handler(request);
        Box::pin(async {
            response.await.map(|body| ResponseBody::Fallible(body.map_err(BoxError::from).boxed_unsync()))
        })
    });
    let service = WebService { port: Port::new(title, Profile::Web), extensions, handler };
    super::serve(Arc::new(service), listener, connections_max).await;
}
