//! A blocking HTTP and HTTPS client whose trust store is configured through Kafka's `ssl.*` settings.

use crate::error::{CertificateStoreError, HttpClientError};
use crate::store::{CertificateStore, TRUST_STORE};
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{Request, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// The maximum size of an HTTP response body.
const BODY_BYTES_MAX: u64 = 64 << 20;

/// Builds a TLS configuration that trusts the trust store in `settings`, or the system's certificate
/// authorities if none is set.
pub(crate) fn tls_config(settings: &ConfigMap) -> Result<TlsConfig, CertificateStoreError> {
    let store = CertificateStore::load(ListenerSettings::from_static_config(settings, ""), &TRUST_STORE)?;
    let trusted =
        store.map_or_else(|| rustls_native_certs::load_native_certs().certs, |store| store.certificates);
    let roots = RootCerts::from(trusted.iter().map(|der| Certificate::from_der(der).to_owned()));
    let provider = Arc::new(crate::crypto_provider());
    Ok(TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(provider).build())
}

/// A blocking HTTP client for one server, with connection reuse. It does not follow redirects, so credentials
/// never reach another server.
#[derive(Clone, Debug)]
pub struct HttpClient {
    agent: ureq::Agent,
    base: String,
}

impl HttpClient {
    /// Creates a client for the HTTP server at `base`, a URL without credentials and without a trailing slash.
    /// For HTTPS, the `ssl.*` entries in `settings` specify the trust store; the default is the system's.
    pub fn new(base: &str, settings: &ConfigMap) -> Result<Self, HttpClientError> {
        let uri: Uri = base.parse()?;
        let mut config = ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0);
        if uri.scheme_str() == Some("https") {
            config = config.tls_config(tls_config(settings)?);
        }
        // A proxy from the environment would resolve a loopback address to the proxy's own machine.
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
            config = config.proxy(None);
        }
        Ok(Self { agent: config.build().into(), base: base.to_owned() })
    }

    /// Returns the server's base URL.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// Sends one request, and returns the response's status code and body. `target` is the path relative to the
    /// base URL, including the query string.
    pub fn send(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        timeout: Duration,
    ) -> Result<(u16, Vec<u8>), HttpClientError> {
        let mut request = Request::builder().method(method).uri(format!("{}{target}", self.base));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = if body.is_empty() {
            request.body(()).map(|request| self.run(request, timeout))
        } else {
            request.body(body).map(|request| self.run(request, timeout))
        };
        response?.map_err(|error| match error {
            ureq::Error::Timeout(_) => HttpClientError::TimedOut { timeout },
            ureq::Error::Io(error) => HttpClientError::Io(error),
            other => HttpClientError::Transport(other),
        })
    }

    fn run(
        &self,
        request: Request<impl ureq::AsSendBody>,
        timeout: Duration,
    ) -> Result<(u16, Vec<u8>), ureq::Error> {
        let request = self.agent.configure_request(request).timeout_global(Some(timeout)).build();
        let mut response = self.agent.run(request)?;
        let body = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_vec()?;
        Ok((response.status().as_u16(), body))
    }
}
