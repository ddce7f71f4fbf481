//! Opens connections to an object store's server, with TLS for `https` URLs.

use crate::permanent_error;
use crate::proxy::TunnelProxy;
use highwater_core::config::StoreSettings;
use highwater_tier::store::StoreError;
use hyper::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// The timeout for establishing a TCP connection. It is long because uploads that saturate a slow link delay
/// every packet by seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle time after which the kernel sends TCP keepalive probes. Also the timeout for opening a proxy tunnel
/// and for the TLS handshake.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The maximum number of bytes read from a CA certificate file. A larger file is a configuration mistake.
const CA_FILE_BYTES_MAX: u64 = 4 << 20;

/// A connection with or without TLS.
pub(crate) trait StoreStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> StoreStream for T {}

impl Connection for Box<dyn StoreStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Opens the connections of hyper's pool to an object store or credential service: through the proxy if one
/// applies, and with TLS for `https` URLs.
#[derive(Clone, Debug)]
pub(crate) struct StoreConnector {
    tcp: HttpConnector,
    tls: Arc<ClientConfig>,
    proxy: Option<TunnelProxy>,
}

impl StoreConnector {
    /// Creates a connector that trusts the certificates in `highwater.tiering.ca.file`, or the operating
    /// system's certificates if that is not set.
    #[allow(
        deprecated,
        reason = "ring has no post-quantum key exchange; aws-lc, which has, adds minutes to every build"
    )]
    pub(crate) fn new(settings: &StoreSettings) -> Result<Self, StoreError> {
        let mut roots = RootCertStore::empty();
        match settings.ca_file.as_deref() {
            Some(path) => add_ca_file(path, &mut roots)
                .map_err(|error| permanent_error(format!("highwater.tiering.ca.file={path}: {error}")))?,
            None => {
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            }
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring has ciphers for the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEPALIVE));
        // A server that stops reading must not keep a cancelled upload in memory forever.
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(KEEPALIVE * 2));
        let proxy = settings
            .proxy
            .as_deref()
            .map(|it| TunnelProxy::new(it, settings.endpoint.as_deref(), tcp.clone()));
        Ok(Self { proxy: proxy.transpose()?, tcp, tls: Arc::new(tls) })
    }
}

fn add_ca_file(path: &str, roots: &mut RootCertStore) -> Result<(), Box<dyn Error>> {
    let mut pem = Vec::new();
    File::open(path)?.take(CA_FILE_BYTES_MAX).read_to_end(&mut pem)?;
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem);
    for certificate in CertificateDer::pem_slice_iter(pem) {
        // The parser's error would quote a line, and the file may contain a private key by mistake.
        roots.add(certificate.map_err(|_| "the file is not valid PEM")?)?;
    }
    if roots.is_empty() {
        return Err(
            "the file has no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----".into()
        );
    }
    Ok(())
}

impl Service<Uri> for StoreConnector {
    type Response = TokioIo<Box<dyn StoreStream>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (mut direct, proxy) =
            (self.tcp.clone(), self.proxy.clone().filter(|proxy| proxy.should_tunnel(&uri)));
        let tls = TlsConnector::from(self.tls.clone());
        Box::pin(async move {
            let tcp = match proxy {
                Some(proxy) => tokio::time::timeout(KEEPALIVE, proxy.connect(&uri)).await??,
                None => direct.call(uri.clone()).await?.into_inner(),
            };
            let stream: Box<dyn StoreStream> = if uri.scheme_str() == Some("https") {
                let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
                let handshake = tls.connect(ServerName::try_from(host.to_owned())?, tcp);
                Box::new(tokio::time::timeout(KEEPALIVE, handshake).await??)
            } else {
                Box::new(tcp)
            };
            Ok(TokioIo::new(stream))
        })
    }
}
