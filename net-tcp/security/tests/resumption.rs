//! Tests that a reconnecting client resumes its TLS session and is authenticated as the same user.

use highwater_client::Stream;
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use highwater_security::{CertificateAuthority, MaybeTlsStream, TlsContext, TlsRole};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

/// Builds a TLS client that caches sessions for resumption, as Java clients do. `authority` is the CA
/// certificate that it trusts, and `identity` holds its own key and certificate. Both are PEM text.
#[allow(deprecated, reason = "the product uses ring, too")]
fn client(authority: &str, identity: &str, version: &'static SupportedProtocolVersion) -> TlsConnector {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate(authority)).unwrap();
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let key = PrivateKeyDer::from_pem_slice(identity.as_bytes()).unwrap();
    Arc::new(builder.with_client_auth_cert(vec![certificate(identity)], key).unwrap()).into()
}

/// Connects `client` to a listener that uses `server`. Returns whether the TLS session was resumed, and the
/// user that the listener authenticated.
async fn handshake(server: &Arc<TlsContext>, client: &TlsConnector) -> (bool, Option<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let server_side = async {
        let mut socket = MaybeTlsStream::accept(server.clone(), listener.accept().await.unwrap().0);
        let user = std::future::poll_fn(|cx| socket.poll_handshake(cx)).await.unwrap();
        socket.write_all(b"served").await.unwrap();
        socket.flush().await.unwrap();
        user
    };
    let client_side = async {
        let mut stream = client.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        // In TLS 1.3 the session ticket arrives after the handshake, so read some data to receive it.
        stream.read_exact(&mut [0; 6]).await.unwrap();
        stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
    };
    tokio::join!(client_side, server_side)
}

#[tokio::test]
async fn resumed_session_retains_its_user_until_the_listener_reloads() {
    let day = Duration::from_secs(86_400);
    let validity = || SystemTime::now() - day..SystemTime::now() + day;
    let (authority, key) = CertificateAuthority::create(validity()).unwrap();
    let issuer = CertificateAuthority::open(&authority, &key).unwrap();
    let node = issuer.issue("node", &["localhost".to_owned()], validity()).unwrap();
    let ada = issuer.issue("ada", &[], validity()).unwrap();
    let settings = [
        ("ssl.keystore.key", &*node),
        ("ssl.truststore.certificates", &authority),
        ("ssl.client.auth", "required"),
    ];
    let settings: ConfigMap =
        settings.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let load = || {
        TlsContext::load(ListenerSettings::from_static_config(&settings, "SSL"), TlsRole::Listener).unwrap()
    };
    for version in rustls::ALL_VERSIONS {
        let (server, client, user) = (load(), client(&authority, &ada, version), Some("CN=ada".to_owned()));
        assert_eq!(handshake(&server, &client).await, (false, user.clone()));
        assert_eq!(handshake(&server, &client).await, (true, user.clone()), "{version:?}");
        assert_eq!(
            handshake(&load(), &client).await,
            (false, user),
            "a reload invalidates tickets, as the trust store may have changed"
        );
    }
}
