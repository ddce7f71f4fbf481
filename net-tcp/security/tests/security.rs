//! Tests stores created by OpenSSL and keytool, the error messages of failed TLS handshakes, and OAuth token
//! validation.

use highwater_client::Stream;
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use highwater_core::security::sasl::BearerValidator;
use highwater_core::time::Timestamp;
use highwater_security::{
    CertificateAuthority, JwksValidator, MaybeTlsStream, NodeTrustPolicy, TlsContext, TlsRole,
};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const DAY: Duration = Duration::from_secs(86_400);
const ADA: &str = r"1.2.840.113549.1.9.1=#16056140622e63,CN=ada,O=Riders\, Ltd,C=UK";

fn settings(pairs: &[(&str, &str)]) -> ConfigMap {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn load(store: &str, role: TlsRole, overrides: &[(&str, &str)]) -> Result<Arc<TlsContext>, String> {
    let path = std::path::Path::new("tests/files").join(store).display().to_string();
    let mut all = settings(&[
        ("ssl.keystore.location", if store.is_empty() { "" } else { &path }),
        ("ssl.keystore.password", "of-store"),
        ("ssl.key.password", "of-key"),
        ("ssl.truststore.location", "tests/files/trust.jks"),
        ("ssl.client.auth", "required"),
    ]);
    all.extend(settings(overrides));
    TlsContext::load(ListenerSettings::from_static_config(&all, "SSL"), role)
        .map_err(|error| error.to_string())
}

/// Connects `client` to `server` over TLS and transfers a payload. Returns the user that the server
/// authenticated, and `"served"` if the client received the payload intact. A side that fails returns its error
/// message instead.
async fn handshake(server: &Arc<TlsContext>, client: &Arc<TlsContext>, host: &str) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let payload = Vec::from_iter((0..1_000_000_u32).map(|n| (n % 251) as u8));
    let server_side = async {
        let mut socket = MaybeTlsStream::accept(server.clone(), listener.accept().await?.0);
        let user = std::future::poll_fn(|cx| socket.poll_handshake(cx)).await?;
        socket.write_all(&payload).await?;
        socket.flush().await.map(|()| user.unwrap_or_default())
    };
    let client_side = async {
        let mut read = Vec::new();
        MaybeTlsStream::connect(client, Some(host), stream).await?.read_to_end(&mut read).await?;
        Ok(if read == payload { "served" } else { "cut off" }.to_owned())
    };
    let to_text = |result: std::io::Result<String>| result.unwrap_or_else(|error| error.to_string());
    let (server_result, client_result) = tokio::join!(server_side, client_side);
    (to_text(server_result), to_text(client_result))
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[tokio::test]
async fn every_store_format_works_for_client_and_server() {
    for (store, version) in [
        ("keys.jks", "TLSv1.2"),
        ("keys.p12", "TLSv1.3"),
        ("legacy.p12", ""),
        ("aes.pem", ""),
        ("des.pem", ""),
    ] {
        let tls = load(store, TlsRole::Listener, &[("ssl.enabled.protocols", version)]).unwrap();
        assert_eq!(
            handshake(&tls, &tls, "localhost").await,
            (ADA.to_owned(), "served".to_owned()),
            "{store}"
        );
    }
}

#[tokio::test]
async fn every_store_format_can_be_inlined_without_files_or_passwords() {
    let server = load("keys.jks", TlsRole::Listener, &[]).unwrap();
    for store in ["keys.jks", "keys.p12", "legacy.p12", "aes.pem"] {
        let mut client = settings(&[
            ("ssl.keystore.location", &format!("tests/files/{store}")),
            ("ssl.keystore.password", "of-store"),
            ("ssl.key.password", "of-key"),
            ("ssl.truststore.location", "tests/files/trust.jks"),
            ("ssl.truststore.type", "JKS"),
        ]);
        highwater_security::inline_stores(&mut client).unwrap();
        let names = Vec::from_iter(client.keys().map(String::as_str));
        assert_eq!(
            names,
            ["ssl.keystore.certificate.chain", "ssl.keystore.key", "ssl.truststore.certificates"]
        );
        let client =
            TlsContext::load(ListenerSettings::from_static_config(&client, ""), TlsRole::Client).unwrap();
        assert_eq!(
            handshake(&server, &client, "localhost").await,
            (ADA.to_owned(), "served".to_owned()),
            "{store}"
        );
    }
}

#[test]
fn pem_is_read_without_line_breaks_and_in_windows_encoding() {
    let text = include_str!("files/des.pem");
    load("", TlsRole::Listener, &[("ssl.keystore.key", &text.replace('\n', ""))]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        Vec::from_iter(
            format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes),
        ),
    )
    .unwrap();
    load(file.path().to_str().unwrap(), TlsRole::Listener, &[]).unwrap();
}

#[test]
fn store_errors_name_the_file_and_the_setting() {
    for (store, setting) in [
        ("keys.jks", "ssl.keystore.password"),
        ("keys.jks", "ssl.key.password"),
        ("keys.p12", "ssl.keystore.password"),
        ("aes.pem", "ssl.key.password"),
    ] {
        let error = load(store, TlsRole::Listener, &[(setting, "hunter2")]).unwrap_err();
        assert_contains(&error, &["ssl.keystore.location=", store, setting]);
        assert!(!error.contains("hunter2"));
    }
    assert_contains(&load("trust.jks", TlsRole::Listener, &[]).unwrap_err(), &["no private key"]);
    assert_contains(&load("jwks.json", TlsRole::Listener, &[]).unwrap_err(), &["neither PEM"]);
    assert_contains(
        &load("without-middle.pem", TlsRole::Node(NodeTrustPolicy::default()), &[]).unwrap_err(),
        &["without-middle.pem", "intermediate"],
    );
    let (file, contents) = (tempfile::NamedTempFile::new().unwrap(), include_bytes!("files/keys.jks"));
    for length in (0..contents.len()).step_by(7) {
        std::fs::write(&file, &contents[..length]).unwrap();
        load(file.path().to_str().unwrap(), TlsRole::Listener, &[]).unwrap_err();
    }
}

#[tokio::test]
async fn both_sides_report_a_rejected_certificate_and_the_reason() {
    let [good, incomplete_chain] =
        ["keys.jks", "without-middle.pem"].map(|store| load(store, TlsRole::Listener, &[]).unwrap());
    for (server, client, host, reason) in [
        (&good, &incomplete_chain, "localhost", "intermediate"),
        (&incomplete_chain, &good, "localhost", "intermediate"),
        (&good, &good, "elsewhere", "host"),
    ] {
        let (server_result, client_result) = handshake(server, client, host).await;
        assert_contains(&server_result, &["CN=ada", "CN=middle", reason]);
        assert_contains(&client_result, &["CN=ada", "CN=middle", reason]);
    }
    let (server_result, client_result) =
        handshake(&good, &load("", TlsRole::Client, &[]).unwrap(), "localhost").await;
    assert_contains(&(server_result + &client_result), &["no certificate", "ssl.keystore.location"]);
}

#[tokio::test]
async fn validity_period_is_enforced_and_a_client_is_not_accepted_as_a_node() {
    let now = SystemTime::now();
    let (root, key) = CertificateAuthority::create(now - DAY..now + DAY).unwrap();
    let issue = |name: &str, host: &str, validity, role| {
        let pem = CertificateAuthority::open(&root, &key)
            .unwrap()
            .issue(name, &[host.to_owned()], validity)
            .unwrap();
        load("", role, &[("ssl.keystore.key", &pem), ("ssl.truststore.certificates", &root)])
    };
    assert_contains(
        &issue("a", "a", now - DAY * 2..now - DAY, TlsRole::Listener).unwrap_err(),
        &["ssl.keystore.key", "CN=a", "expired at"],
    );
    assert_contains(
        &issue("a", "a", now + DAY..now + DAY * 2, TlsRole::Listener).unwrap_err(),
        &["not valid before"],
    );
    let nodes = NodeTrustPolicy {
        principals: vec!["User:CN=listed".to_owned()],
        hosts: vec!["voter".to_owned()],
        requires_sasl: false,
    };
    let node = issue("node", "localhost", now - DAY..now + DAY, TlsRole::Node(nodes)).unwrap();
    for (name, host, expected) in [
        ("node", "a", "served"),
        ("listed", "a", "served"),
        ("b", "voter", "served"),
        ("b", "a", "does not accept the name"),
    ] {
        assert_contains(
            &handshake(
                &node,
                &issue(name, host, now - DAY..now + DAY, TlsRole::Client).unwrap(),
                "localhost",
            )
            .await
            .1,
            &[expected],
        );
    }
}

const OPENSSL_FIXTURE_TRUST_STORE: (&str, &str) = ("ssl.truststore.location", "tests/files/usual/trust.pem");

/// Loads the key store `usual/{name}.pem`, one of the fixtures that mimic common OpenSSL setups, with only the
/// TLS `version` enabled (all if empty).
fn load_openssl_fixture(name: &str, role: TlsRole, version: &str) -> Arc<TlsContext> {
    load(
        &format!("usual/{name}.pem"),
        role,
        &[OPENSSL_FIXTURE_TRUST_STORE, ("ssl.enabled.protocols", version)],
    )
    .unwrap()
}

/// Checks that a TLS peer's certificate is rejected if its issuer is not a CA, including for X.509 version 1
/// certificates. The server's own certificate is version 1 and has its host in the common name.
#[tokio::test]
async fn only_authorities_can_issue_version_1_certificates() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = load_openssl_fixture("localhost", TlsRole::Listener, version);
        for client in ["localhost", "below-middle", "pinned"] {
            let results =
                handshake(&server, &load_openssl_fixture(client, TlsRole::Client, version), "localhost")
                    .await;
            assert_eq!(results, (format!("CN={client}"), "served".to_owned()));
        }
        for (client, reason) in [
            ("foreign", "its issuer is not in"),
            ("by-a-client", "is no authority"),
            ("by-pinned", "is no authority"),
            ("old-by-pinned", "is no authority"),
            ("by-p521", "is P-521"),
            ("sha1", "has signed with ECDSA and SHA-1"),
            ("server-only", "client authentication"),
        ] {
            assert_contains(
                &handshake(&server, &load_openssl_fixture(client, TlsRole::Client, version), "localhost")
                    .await
                    .0,
                &["is refused", reason],
            );
        }
        assert_contains(
            &handshake(&server, &server, "elsewhere").await.1,
            &["not valid for the host elsewhere"],
        );
        assert_contains(
            &handshake(&load_openssl_fixture("by-pinned", TlsRole::Listener, version), &server, "by-pinned")
                .await
                .1,
            &["is no authority"],
        );
    }
}

#[tokio::test]
async fn node_can_use_a_server_only_certificate_as_a_client() {
    let node = load_openssl_fixture("server-only", TlsRole::Node(NodeTrustPolicy::default()), "");
    assert_eq!(handshake(&node, &node, "localhost").await.1, "served");
    let without_trust_store =
        [("ssl.truststore.location", ""), ("ssl.principal.mapping.rules", "RULE:.*/admin/")];
    let node = load("usual/server-only.pem", TlsRole::Node(NodeTrustPolicy::default()), &without_trust_store)
        .unwrap();
    let results = handshake(&node, &node, "localhost").await;
    assert_eq!(
        results,
        ("CN=server-only".to_owned(), "served".to_owned()),
        "mapping rules do not apply with the system's trust store"
    );
}

#[tokio::test]
async fn keys_from_keytool_and_openssl_req_are_loaded() {
    let own_trust = [
        ("ssl.truststore.location", "tests/files/usual/keytool.p12"),
        ("ssl.truststore.password", "of-store"),
    ];
    let directory = [("ssl.truststore.location", "tests/files/usual")];
    for tls in [
        load("usual/keytool.p12", TlsRole::Listener, &own_trust),
        load("usual/des3.pem", TlsRole::Listener, &directory),
    ] {
        let tls = tls.unwrap();
        assert_eq!(handshake(&tls, &tls, "localhost").await.1, "served");
    }
    assert_contains(
        &load("usual/camellia.pem", TlsRole::Listener, &[]).unwrap_err(),
        &["unknown encryption"],
    );
    assert_contains(
        &load("usual/des3.pem", TlsRole::Listener, &[("ssl.key.password", "x")]).unwrap_err(),
        &["does not open"],
    );
}

#[tokio::test]
async fn listener_sends_the_names_of_its_trusted_issuers() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut from_client, _) = listener.accept().await.unwrap();
    let mut to_server = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut server = MaybeTlsStream::accept(
        load_openssl_fixture("localhost", TlsRole::Listener, "TLSv1.2"),
        listener.accept().await.unwrap().0,
    );
    // In TLS 1.2 the server's first flight is unencrypted, so the relay can inspect it.
    let relay = async {
        let mut bytes = vec![0; 16 << 10];
        let hello = from_client.read(&mut bytes).await.unwrap();
        to_server.write_all(&bytes[..hello]).await.unwrap();
        let response = to_server.read(&mut bytes).await.unwrap();
        String::from_utf8_lossy(&bytes[..response]).into_owned()
    };
    let client = load_openssl_fixture("pinned", TlsRole::Client, "TLSv1.2");
    tokio::select! {
        biased;
        response = relay => assert_contains(&response, &["pinned", "p521"]),
        _ = MaybeTlsStream::connect(&client, None, stream) => panic!("the client must not receive a response"),
        _ = std::future::poll_fn(|cx| server.poll_handshake(cx)) => panic!("the server must not receive a certificate"),
    }
}

#[test]
fn token_needs_valid_signature_issuer_audience_and_lifetime() {
    let validate = |token: &str, issuer, audience, seconds: i64| {
        let all = settings(&[
            ("sasl.oauthbearer.jwks.endpoint.url", "file:tests/files/jwks.json"),
            ("sasl.oauthbearer.expected.issuer", issuer),
            ("sasl.oauthbearer.expected.audience", audience),
        ]);
        JwksValidator::load(ListenerSettings::from_static_config(&all, ""))
            .unwrap()
            .verify(token, Timestamp(seconds * 1000))
            .map(|claims| (claims.user, claims.expires))
            .map_err(|rejection| rejection.to_string())
    };
    let token = include_str!("files/token.jwt").trim();
    assert_eq!(
        validate(token, "us", "other,kafka", 990),
        Ok(("ada".to_owned(), Timestamp(5_000_000_030_000)))
    );
    for (issuer, audience, seconds, reason) in [
        ("them", "kafka", 2000, "issuer"),
        ("us", "other", 2000, "audience"),
        ("", "", 2000, "audience"),
        ("us", "kafka", 900, "not valid yet"),
        ("us", "kafka", 5_000_000_030, "expired"),
    ] {
        assert_contains(&validate(token, issuer, audience, seconds).unwrap_err(), &[reason]);
    }
    // Replace the header with ones for the algorithms none, HS256 and RS256.
    for header in ["eyJhbGciOiJub25lIn0", "eyJhbGciOiJIUzI1NiJ9", "eyJhbGciOiJSUzI1NiJ9"] {
        assert_contains(
            &validate(&format!("{header}.{}", token.split_once('.').unwrap().1), "us", "kafka", 2000)
                .unwrap_err(),
            &["sign"],
        );
    }
}

#[tokio::test]
async fn long_name_is_abbreviated_and_oversized_certificate_is_rejected_unparsed() {
    let server = load("keys.jks", TlsRole::Listener, &[]).unwrap();
    for (name_bytes, reason) in [(4000, "the certificate (a name of 40"), (20_000, "refused unread")] {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "a".repeat(name_bytes));
        let key = rcgen::KeyPair::generate().unwrap();
        let (chain, key) = (params.self_signed(&key).unwrap().pem(), key.serialize_pem());
        let untrusted =
            [("ssl.keystore.certificate.chain", chain.as_str()), ("ssl.keystore.key", key.as_str())];
        let client = load("", TlsRole::Client, &untrusted).unwrap();
        assert_contains(&handshake(&server, &client, "localhost").await.0, &[reason]);
    }
}
