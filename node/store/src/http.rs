//! The HTTP client for `object_store`. It uses hyper's connection pool, which compiles faster than `reqwest`.
//!
//! The client follows no redirects, so a signed request never reaches another server. Every response with an
//! error status becomes a [`RequestFailure`], because `object_store` would preserve only its text.

use crate::READ_BYTES_MAX;
use crate::connect::StoreConnector;
use crate::failure::{ErrorResponse, RequestFailure};
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use hyper::header::{CONTENT_LENGTH, HeaderValue, USER_AGENT};
use hyper::{Method, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use std::pin::Pin;
use std::time::Duration;

const USER_AGENT_VALUE: &str = concat!("highwater/", env!("CARGO_PKG_VERSION"));
/// How long an idle connection stays in the pool. Amazon closes a connection after 20 idle seconds, and closing
/// it earlier avoids a race with a new request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of bytes to read from the body of an error response.
const ERROR_BYTES_MAX: usize = 64 << 10;
/// The maximum buffer size of each connection. With hyper's default, the pool would use megabytes.
const BUFFER_BYTES_MAX: usize = 256 << 10;

/// A request extension that carries the `Content-MD5` header. `object_store` cannot send this header, and S3
/// does not require it to be signed.
#[derive(Clone, Debug)]
pub(crate) struct ContentMd5(pub(crate) HeaderValue);

#[derive(Clone, Debug)]
pub(crate) struct StoreHttpClient {
    client: Client<StoreConnector, HttpRequestBody>,
}

impl StoreHttpClient {
    pub(crate) fn new(connector: StoreConnector) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .http1_max_buf_size(BUFFER_BYTES_MAX)
            .build(connector);
        Self { client }
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(USER_AGENT_VALUE));
        if let Some(ContentMd5(digest)) = request.extensions().get().cloned() {
            request.headers_mut().insert("content-md5", digest);
        }
        // hyper omits the length of an empty body, but credential services require it.
        if request.method() == Method::PUT && request.body().content_length() == 0 {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        let response = self.client.request(request).await.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            HttpError::new(kind, RequestFailure::from_transport_error(server.clone(), &error))
        })?;
        let (head, body) = response.into_parts();
        if !head.status.is_success() {
            let body = Limited::new(body, ERROR_BYTES_MAX).collect().await;
            let body = body.map(|collected| collected.to_bytes()).unwrap_or_default();
            let error_response = ErrorResponse::new(&head, &String::from_utf8_lossy(&body));
            // `object_store` retries an interrupted request if that is safe.
            let kind = if error_response.is_transient() {
                HttpErrorKind::Interrupted
            } else {
                HttpErrorKind::Unknown
            };
            return Err(HttpError::new(kind, RequestFailure::from_response(server, error_response)));
        }
        // `object_store` allocates the declared length of a listing response in advance.
        if body.size_hint().lower() > READ_BYTES_MAX {
            let message =
                format!("the answer has {} bytes, more than Highwater writes", body.size_hint().lower());
            return Err(HttpError::new_boxed(HttpErrorKind::Decode, message.into()));
        }
        let body = Limited::new(body, usize::try_from(READ_BYTES_MAX).unwrap_or(usize::MAX))
            .map_err(|error| HttpError::new_boxed(HttpErrorKind::Interrupted, error));
        Ok(Response::from_parts(head, HttpResponseBody::new(body)))
    }
}

impl HttpService for StoreHttpClient {
    fn call<'own, 'call>(
        &'own self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'call>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(self.send(request))
    }
}

impl HttpConnector for StoreHttpClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
