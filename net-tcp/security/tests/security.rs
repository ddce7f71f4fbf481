//! Tests stores created by OpenSSL and keytool, the error messages of failed TLS handshakes, and OAuth token
//! validation.

use highwater_client::Stream;
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use highwater_core::security::sasl::BearerValidator;
use highwater_core::time::Timestamp;
use highwater_security::{Authority, Jwks, Nodes, Role, Socket, Tls};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const DAY: Duration = Duration::from_secs(86_400);
const ADA: &str = r"1.2.840.113549.1.9.1=#16056140622e63,CN=ada,O=Riders\, Ltd,C=UK";

fn settings(pairs: &[(&str, &str)]) -> ConfigMap {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn load(store: &str, role: Role, more: &[(&str, &str)]) -> Result<Arc<Tls>, String> {
    let path = std::path::Path::new("tests/files").join(store).display().to_string();
    let mut all = settings(&[
        ("ssl.keystore.location", if store.is_empty() { "" } else { &path }),
        ("ssl.keystore.password", "of-store"),
        ("ssl.key.password", "of-key"),
        ("ssl.truststore.location", "tests/files/trust.jks"),
        ("ssl.client.auth", "required"),
    ]);
    all.extend(settings(more));
    Tls::load(ListenerSettings::fixed(&all, "SSL"), role)
}

/// Connects `client` to `server` over TLS and transfers a payload. Returns the user that the server
/// authenticated, and `"served"` if the client received the payload intact. A side that fails returns its error
/// message instead.
async fn meet(server: &Arc<Tls>, client: &Arc<Tls>, host: &str) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let long = Vec::from_iter((0..1_000_000_u32).map(|n| (n % 251) as u8));
    let serving = async {
        let mut socket = Socket::accept(server.clone(), listener.accept().await?.0);
        let user = std::future::poll_fn(|cx| socket.poll_handshake(cx)).await?;
        socket.write_all(&long).await?;
        socket.flush().await.map(|()| user.unwrap_or_default())
    };
    let calling = async {
        let mut read = Vec::new();
        Socket::connect(client, Some(host), stream).await?.read_to_end(&mut read).await?;
        Ok(if read == long { "served" } else { "cut off" }.to_owned())
    };
    let words = |result: std::io::Result<String>| result.unwrap_or_else(|error| error.to_string());
    let (served, called) = tokio::join!(serving, calling);
    (words(served), words(called))
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[tokio::test]
async fn every_kind_of_store_serves_on_both_sides() {
    for (store, version) in [
        ("keys.jks", "TLSv1.2"),
        ("keys.p12", "TLSv1.3"),
        ("legacy.p12", ""),
        ("aes.pem", ""),
        ("des.pem", ""),
    ] {
        let tls = load(store, Role::Listener, &[("ssl.enabled.protocols", version)]).unwrap();
        assert_eq!(meet(&tls, &tls, "localhost").await, (ADA.to_owned(), "served".to_owned()), "{store}");
    }
}

#[tokio::test]
async fn every_kind_of_store_works_as_text_without_its_files_and_passwords() {
    let server = load("keys.jks", Role::Listener, &[]).unwrap();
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
        let client = Tls::load(ListenerSettings::fixed(&client, ""), Role::Client).unwrap();
        assert_eq!(
            meet(&server, &client, "localhost").await,
            (ADA.to_owned(), "served".to_owned()),
            "{store}"
        );
    }
}

#[test]
fn pem_is_read_without_line_ends_and_as_windows_saves_it() {
    let text = include_str!("files/des.pem");
    load("", Role::Listener, &[("ssl.keystore.key", &text.replace('\n', ""))]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        Vec::from_iter(
            format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes),
        ),
    )
    .unwrap();
    load(file.path().to_str().unwrap(), Role::Listener, &[]).unwrap();
}

#[test]
fn a_store_that_cannot_be_used_is_named_with_its_setting() {
    for (store, setting) in [
        ("keys.jks", "ssl.keystore.password"),
        ("keys.jks", "ssl.key.password"),
        ("keys.p12", "ssl.keystore.password"),
        ("aes.pem", "ssl.key.password"),
    ] {
        let why = load(store, Role::Listener, &[(setting, "hunter2")]).unwrap_err();
        has(&why, &["ssl.keystore.location=", store, setting]);
        assert!(!why.contains("hunter2"));
    }
    has(&load("trust.jks", Role::Listener, &[]).unwrap_err(), &["no private key"]);
    has(&load("jwks.json", Role::Listener, &[]).unwrap_err(), &["neither PEM"]);
    has(
        &load("without-middle.pem", Role::Node(Nodes::default()), &[]).unwrap_err(),
        &["without-middle.pem", "intermediate"],
    );
    let (file, whole) = (tempfile::NamedTempFile::new().unwrap(), include_bytes!("files/keys.jks"));
    for length in (0..whole.len()).step_by(7) {
        std::fs::write(&file, &whole[..length]).unwrap();
        load(file.path().to_str().unwrap(), Role::Listener, &[]).unwrap_err();
    }
}

#[tokio::test]
async fn both_sides_name_a_refused_certificate_and_the_reason() {
    let [good, short] =
        ["keys.jks", "without-middle.pem"].map(|store| load(store, Role::Listener, &[]).unwrap());
    for (server, client, host, why) in [
        (&good, &short, "localhost", "intermediate"),
        (&short, &good, "localhost", "intermediate"),
        (&good, &good, "elsewhere", "host"),
    ] {
        let (served, called) = meet(server, client, host).await;
        has(&served, &["CN=ada", "CN=middle", why]);
        has(&called, &["CN=ada", "CN=middle", why]);
    }
    let (served, called) = meet(&good, &load("", Role::Client, &[]).unwrap(), "localhost").await;
    has(&(served + &called), &["no certificate", "ssl.keystore.location"]);
}

#[tokio::test]
async fn a_certificate_counts_only_in_its_time_and_a_client_is_no_node() {
    let now = SystemTime::now();
    let (root, key) = Authority::create(now - DAY..now + DAY).unwrap();
    let issued = |name: &str, host: &str, valid, role| {
        let pem = Authority::open(&root, &key).unwrap().issue(name, &[host.to_owned()], valid).unwrap();
        load("", role, &[("ssl.keystore.key", &pem), ("ssl.truststore.certificates", &root)])
    };
    has(
        &issued("a", "a", now - DAY * 2..now - DAY, Role::Listener).unwrap_err(),
        &["ssl.keystore.key", "CN=a", "expired at"],
    );
    has(&issued("a", "a", now + DAY..now + DAY * 2, Role::Listener).unwrap_err(), &["not valid before"]);
    let nodes = Nodes {
        principals: vec!["User:CN=listed".to_owned()],
        hosts: vec!["voter".to_owned()],
        must_log_in: false,
    };
    let node = issued("node", "localhost", now - DAY..now + DAY, Role::Node(nodes)).unwrap();
    for (name, host, said) in [
        ("node", "a", "served"),
        ("listed", "a", "served"),
        ("b", "voter", "served"),
        ("b", "a", "does not accept the name"),
    ] {
        has(
            &meet(&node, &issued(name, host, now - DAY..now + DAY, Role::Client).unwrap(), "localhost")
                .await
                .1,
            &[said],
        );
    }
}

const USUAL_TRUST: (&str, &str) = ("ssl.truststore.location", "tests/files/usual/trust.pem");

/// Loads the key store `usual/{name}.pem`, one of the fixtures that mimic common OpenSSL setups, with only the
/// TLS `version` enabled (all if empty).
fn usual(name: &str, role: Role, version: &str) -> Arc<Tls> {
    load(&format!("usual/{name}.pem"), role, &[USUAL_TRUST, ("ssl.enabled.protocols", version)]).unwrap()
}

/// Only a CA may issue certificates, including X.509 version 1 certificates. The server's own certificate is
/// version 1 and has its host in the common name.
#[tokio::test]
async fn only_authorities_vouch_for_others_in_version_1_too() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = usual("localhost", Role::Listener, version);
        for client in ["localhost", "below-middle", "pinned"] {
            let met = meet(&server, &usual(client, Role::Client, version), "localhost").await;
            assert_eq!(met, (format!("CN={client}"), "served".to_owned()));
        }
        for (client, why) in [
            ("foreign", "its issuer is not in"),
            ("by-a-client", "is no authority"),
            ("by-pinned", "is no authority"),
            ("old-by-pinned", "is no authority"),
            ("by-p521", "is P-521"),
            ("sha1", "has signed with ECDSA and SHA-1"),
            ("server-only", "client authentication"),
        ] {
            has(
                &meet(&server, &usual(client, Role::Client, version), "localhost").await.0,
                &["is refused", why],
            );
        }
        has(&meet(&server, &server, "elsewhere").await.1, &["not valid for the host elsewhere"]);
        has(
            &meet(&usual("by-pinned", Role::Listener, version), &server, "by-pinned").await.1,
            &["is no authority"],
        );
    }
}

#[tokio::test]
async fn a_node_shows_a_certificate_for_servers_on_both_sides() {
    let node = usual("server-only", Role::Node(Nodes::default()), "");
    assert_eq!(meet(&node, &node, "localhost").await.1, "served");
    let without_trust_store =
        [("ssl.truststore.location", ""), ("ssl.principal.mapping.rules", "RULE:.*/admin/")];
    let node = load("usual/server-only.pem", Role::Node(Nodes::default()), &without_trust_store).unwrap();
    let met = meet(&node, &node, "localhost").await;
    assert_eq!(met, ("CN=server-only".to_owned(), "served".to_owned()), "mapping rules do not apply with the system's trust store");
}

#[tokio::test]
async fn keys_of_keytool_and_of_openssl_req_are_read() {
    let own_trust = [
        ("ssl.truststore.location", "tests/files/usual/keytool.p12"),
        ("ssl.truststore.password", "of-store"),
    ];
    let directory = [("ssl.truststore.location", "tests/files/usual")];
    for tls in [
        load("usual/keytool.p12", Role::Listener, &own_trust),
        load("usual/des3.pem", Role::Listener, &directory),
    ] {
        let tls = tls.unwrap();
        assert_eq!(meet(&tls, &tls, "localhost").await.1, "served");
    }
    has(&load("usual/camellia.pem", Role::Listener, &[]).unwrap_err(), &["unknown encryption"]);
    has(
        &load("usual/des3.pem", Role::Listener, &[("ssl.key.password", "x")]).unwrap_err(),
        &["does not open"],
    );
}

#[tokio::test]
async fn a_listener_names_the_issuers_that_it_trusts() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut from_client, _) = listener.accept().await.unwrap();
    let mut to_server = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut server =
        Socket::accept(usual("localhost", Role::Listener, "TLSv1.2"), listener.accept().await.unwrap().0);
    // In TLS 1.2 the server's first flight is unencrypted, so the relay can inspect it.
    let relay = async {
        let mut bytes = vec![0; 16 << 10];
        let hello = from_client.read(&mut bytes).await.unwrap();
        to_server.write_all(&bytes[..hello]).await.unwrap();
        let answer = to_server.read(&mut bytes).await.unwrap();
        String::from_utf8_lossy(&bytes[..answer]).into_owned()
    };
    let client = usual("pinned", Role::Client, "TLSv1.2");
    tokio::select! {
        biased;
        answer = relay => has(&answer, &["pinned", "p521"]),
        _ = Socket::connect(&client, None, stream) => panic!("the client must not receive a response"),
        _ = std::future::poll_fn(|cx| server.poll_handshake(cx)) => panic!("the server must not receive a certificate"),
    }
}

#[test]
fn a_token_needs_signature_issuer_audience_and_time() {
    let judge = |token: &str, issuer, audience, seconds: i64| {
        let all = settings(&[
            ("sasl.oauthbearer.jwks.endpoint.url", "file:tests/files/jwks.json"),
            ("sasl.oauthbearer.expected.issuer", issuer),
            ("sasl.oauthbearer.expected.audience", audience),
        ]);
        Jwks::load(ListenerSettings::fixed(&all, "")).unwrap().validate(token, Timestamp(seconds * 1000))
    };
    let token = include_str!("files/token.jwt").trim();
    assert_eq!(judge(token, "us", "other,kafka", 990), Ok(("ada".to_owned(), Timestamp(5_000_000_030_000))));
    for (issuer, audience, seconds, why) in [
        ("them", "kafka", 2000, "issuer"),
        ("us", "other", 2000, "audience"),
        ("", "", 2000, "audience"),
        ("us", "kafka", 900, "not valid yet"),
        ("us", "kafka", 5_000_000_030, "expired"),
    ] {
        has(&judge(token, issuer, audience, seconds).unwrap_err(), &[why]);
    }
    // Replace the header with ones for the algorithms none, HS256 and RS256.
    for header in ["eyJhbGciOiJub25lIn0", "eyJhbGciOiJIUzI1NiJ9", "eyJhbGciOiJSUzI1NiJ9"] {
        has(
            &judge(&format!("{header}.{}", token.split_once('.').unwrap().1), "us", "kafka", 2000)
                .unwrap_err(),
            &["sign"],
        );
    }
}

#[tokio::test]
async fn a_long_name_is_not_written_out_and_a_huge_certificate_is_not_read() {
    let server = load("keys.jks", Role::Listener, &[]).unwrap();
    for (name_bytes, reason) in [(4000, "the certificate (a name of 40"), (20_000, "refused unread")] {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "a".repeat(name_bytes));
        let key = rcgen::KeyPair::generate().unwrap();
        let (chain, key) = (params.self_signed(&key).unwrap().pem(), key.serialize_pem());
        let stranger =
            [("ssl.keystore.certificate.chain", chain.as_str()), ("ssl.keystore.key", key.as_str())];
        let client = load("", Role::Client, &stranger).unwrap();
        has(&meet(&server, &client, "localhost").await.0, &[reason]);
    }
}
