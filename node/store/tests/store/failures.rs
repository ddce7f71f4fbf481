//! Tests the bucket client's requests and error messages against loopback servers with scripted responses.

use crate::contract::{error_kind, put, wait};
use crate::server::{MockServer, http_response};
use highwater_core::config::StoreSettings;
use highwater_tier::store::StoreErrorKind::{Archived, Exists, NotFound, Rejected, Unavailable};
use highwater_tier::store::{Store, StoreError};
use std::sync::Arc;

const SECRET: &str = "aHVudGVyMg==";

fn settings(server: &MockServer) -> StoreSettings {
    StoreSettings {
        url: "s3://records/east".into(),
        endpoint: Some(server.endpoint.clone()),
        access_key_id: Some("ours".into()),
        secret_access_key: Some(SECRET.into()),
        ..StoreSettings::default()
    }
}

fn open(settings: &StoreSettings) -> Arc<dyn Store> {
    highwater_store::open_with(settings, []).expect("the settings are valid")
}

fn read_error(settings: &StoreSettings) -> StoreError {
    let error = wait(open(settings).get("claims/0", None)).expect_err("the server returns no object");
    assert!(!error.message.contains(SECRET) && !error.message.contains('\n'), "{error}");
    error
}

fn error_xml(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>Not with\n{SECRET}</Message></Error>")
}

fn put_ok_response() -> String {
    http_response(200, "etag: \"1\"\r\n", "")
}

#[test]
fn each_error_names_its_cause_and_hides_the_secret() {
    let region = "x-amz-bucket-region: eu-west-1\r\n";
    let long_ago = "date: Sat, 01 Jan 2000 00:00:00 GMT\r\n";
    for (status, headers, code, kind, expected) in [
        (404, "", "NoSuchKey", NotFound, "no object claims/0"),
        (404, "", "NoSuchBucket", Rejected, "has no bucket records"),
        (403, "", "InvalidAccessKeyId", Rejected, "does not know the access key"),
        (403, "", "SignatureDoesNotMatch", Rejected, "the secret key is wrong"),
        (403, region, "AccessDenied", Rejected, "(403 AccessDenied) Not with [hidden]"),
        (403, "", "QuotaExceeded", Rejected, "the bucket records is full"),
        (403, "", "InvalidObjectState", Archived, "lies in an archive class"),
        (400, "", "ExpiredToken", Rejected, "have expired"),
        (301, region, "PermanentRedirect", Rejected, "set highwater.tiering.region=eu-west-1"),
        (400, "", "AuthorizationHeaderMalformed", Rejected, "check highwater.tiering.region"),
        (403, "", "RequestTimeTooSkewed", Rejected, "the clock of this machine"),
        (403, long_ago, "AuthenticationFailed", Rejected, "the clock of this machine"),
        (400, "", "SomethingNew", Rejected, "(400 SomethingNew) Not with [hidden]"),
        (503, "", "SlowDown", Unavailable, "503 SlowDown"),
        (404, "", "", Unavailable, "check highwater.tiering.endpoint"),
    ] {
        let server = MockServer::responding_with(http_response(status, headers, &error_xml(code)));
        let error = read_error(&settings(&server));
        assert!(error.kind == kind && error.message.contains(expected), "{status} {code}: {error:?}");
    }
}

#[test]
fn truncated_or_oversized_body_is_an_error() {
    for length in [100, u64::MAX / 4] {
        let head =
            format!("HTTP/1.1 200 X\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {length}\r\n");
        let server = MockServer::responding_with(format!("{head}\r\nshort"));
        assert_eq!(read_error(&settings(&server)).kind, Unavailable);
        assert_eq!(error_kind(wait(open(&settings(&server)).list("claims/", None))), Some(Unavailable));
    }
}

#[test]
fn certificate_is_accepted_only_if_trusted() {
    let (server, certificate) = MockServer::with_tls(put_ok_response());
    let error = read_error(&settings(&server));
    assert!(error.kind == Rejected && error.message.contains("highwater.tiering.ca.file"), "{error:?}");

    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, format!("\u{feff}{}", certificate.replace('\n', "\r\n")))
        .expect("the temporary file is writable");
    let trusting = StoreSettings { ca_file: Some(file.path().display().to_string()), ..settings(&server) };
    assert_eq!(wait(open(&trusting).put("piece", vec![vec![7; 1 << 20].into()])), Ok(()));
}

#[test]
fn error_identifies_https_to_a_plaintext_server() {
    let server = MockServer::responding_with(put_ok_response());
    let endpoint = Some(server.endpoint.replace("http", "https"));
    let error = read_error(&StoreSettings { endpoint, ..settings(&server) });
    assert!(error.kind == Rejected && error.message.contains("http://"), "{error:?}");
}

#[test]
fn uploads_are_not_hashed_and_share_connections() {
    let server = MockServer::responding_with(put_ok_response());
    let store = open(&settings(&server));
    (0..20).for_each(|_| put(&*store, "topics/a", "piece"));
    let requests = server.requests.lock();
    let (_, head) = &requests[0];
    assert!(head.starts_with("put /records/east/topics/a ") && head.contains("unsigned-payload"), "{head}");
    let mut connections: Vec<_> = requests.iter().map(|(connection, _)| connection).collect();
    connections.sort();
    connections.dedup();
    assert!(connections.len() < requests.len(), "{connections:?}");
}

#[test]
fn conditional_write_uses_each_providers_header() {
    let google_key =
        r#"{"disable_oauth": true, "private_key": "", "private_key_id": "", "client_email": ""}"#;
    for (url, status, code, condition) in [
        ("s3://records", 412, "PreconditionFailed", "if-none-match: *"),
        ("gs://records", 412, "PreconditionFailed", "x-goog-if-generation-match: 0"),
        ("az://records", 409, "BlobAlreadyExists", "if-none-match: *"),
    ] {
        let server = MockServer::responding_with(http_response(status, "", &error_xml(code)));
        let settings = StoreSettings {
            url: url.into(),
            google_credentials: Some(google_key.into()),
            ..settings(&server)
        };
        assert_eq!(
            error_kind(wait(open(&settings).put_new("claims/0", "ours".into()))),
            Some(Exists),
            "{url}"
        );
        let (_, head) = &server.requests.lock()[0];
        assert!(head.starts_with("put /records/claims") && head.contains(condition), "{head}");
    }
}

#[test]
fn credentials_in_settings_override_the_environment() {
    let server = MockServer::responding_with(put_ok_response());
    let other = MockServer::responding_with(http_response(404, "", ""));
    let variables = [
        ("AWS_METADATA_ENDPOINT", &*other.endpoint),
        ("AWS_ENDPOINT_URL_S3", &other.endpoint),
        ("AWS_ACCESS_KEY_ID", "theirs\n"),
        ("AWS_SECRET_ACCESS_KEY", "secret\n"),
        ("AWS_SESSION_TOKEN", "theirs"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let keyless = StoreSettings { access_key_id: None, secret_access_key: None, ..settings(&server) };
    for settings in [&settings(&server), &keyless] {
        put(&*highwater_store::open_with(settings, variables.clone()).expect("there are keys"), "a", "piece");
    }
    let requests = server.requests.lock();
    assert!(requests[0].1.contains("credential=ours/") && !requests[0].1.contains("theirs"), "{requests:?}");
    assert!(requests[1].1.contains("credential=theirs/"), "{requests:?}");
    assert_eq!(*other.requests.lock(), []);
}

#[test]
fn invalid_settings_are_rejected_without_a_request() {
    let server = MockServer::responding_with(put_ok_response());
    let error_with = |change: &dyn Fn(&mut StoreSettings)| {
        let mut settings = settings(&server);
        change(&mut settings);
        let error = highwater_store::open_with(&settings, []).expect_err("a setting is wrong");
        assert!(error.kind == Rejected && !error.message.contains(SECRET), "{error:?}");
        error.message
    };
    let keyless = |settings: &mut StoreSettings, url: &str| {
        settings.url = url.to_owned();
        settings.access_key_id = None;
        settings.secret_access_key = None;
    };
    for (message, expected) in [
        (error_with(&|it| it.endpoint = Some("127.0.0.1:9000".into())), "http://HOST:PORT"),
        (error_with(&|it| it.region = Some("EU (Ireland)".into())), "eu-west-1"),
        (error_with(&|it| it.access_key_id = Some(format!("id\n{SECRET}"))), "line break"),
        (error_with(&|it| it.access_key_id = None), "set both"),
        (error_with(&|it| it.is_path_style = Some(false)), "path.style=true"),
        (error_with(&|it| it.ca_file = Some("Cargo.toml".into())), "no certificate"),
        (error_with(&|it| keyless(it, "s3://records")), "there are no keys"),
        (error_with(&|it| keyless(it, "gs://records")), "there is no key"),
        (error_with(&|it| keyless(it, "az://records")), "storage account"),
        (error_with(&|it| it.url = "gs://records".into()), "HMAC"),
    ] {
        assert!(message.contains(expected), "{message}");
    }
    for credentials in [SECRET.to_owned(), format!("{{\"disable_oauth\": \"{SECRET}\"}}")] {
        let message = error_with(&|it| {
            keyless(it, "gs://records");
            it.google_credentials = Some(credentials.clone());
        });
        assert!(message.contains("highwater.tiering.google.credentials"), "{message}");
    }
    assert!(!format!("{:?}", open(&settings(&server))).contains(SECRET));
    assert_eq!(*server.requests.lock(), []);
}

#[test]
fn uploads_include_a_digest_once_the_server_requires_it() {
    let server = MockServer::responding_with(http_response(
        400,
        "",
        "<Code>InvalidRequest</Code><Message>Content-MD5 is required</Message>",
    ));
    let store = open(&settings(&server));
    for _ in 0..2 {
        assert_eq!(error_kind(wait(store.put("a", vec!["a".into(), "bc".into()]))), Some(Rejected));
    }
    let has_digest = |(_, head): &(usize, String)| head.contains("content-md5: kafqmdzst7dwlj99kof/cg==");
    assert_eq!(Vec::from_iter(server.requests.lock().iter().map(has_digest)), [false, true, true]);
}

#[test]
fn error_identifies_a_server_without_conditional_writes() {
    let server = MockServer::responding_with(http_response(501, "", &error_xml("NotImplemented")));
    let error = wait(open(&settings(&server)).put_new("a", "b".into())).expect_err("the write is rejected");
    assert!(error.kind == Rejected && error.message.contains("no conditional writes"), "{error}");
}

#[test]
fn kms_key_applies_to_all_objects_and_storage_class_only_to_chunks() {
    let server = MockServer::responding_with(put_ok_response());
    let with_class = |class: &str| StoreSettings {
        kms_key_id: Some("alias/east".into()),
        storage_class: Some(class.into()),
        ..settings(&server)
    };
    assert!(highwater_store::open_with(&with_class("DEEP_ARCHIVE"), []).is_err());
    let store = open(&with_class("STANDARD_IA"));
    for name in ["a.piece", "a.list"] {
        wait(store.put(name, vec!["b".into()])).expect("the upload succeeds");
    }
    let has_header =
        |header: &str| Vec::from_iter(server.requests.lock().iter().map(|(_, head)| head.contains(header)));
    assert_eq!(has_header("x-amz-server-side-encryption-aws-kms-key-id: alias/east"), [true, true]);
    assert_eq!(has_header("x-amz-storage-class: standard_ia"), [true, false]);
}

#[test]
fn requests_use_the_proxy_and_errors_hide_its_password() {
    let settings_with_proxy = |proxy: &MockServer| StoreSettings {
        endpoint: Some("http://store.invalid".into()),
        proxy: Some(proxy.endpoint.replace("://", "://ada:hunter2@")),
        ..settings(proxy)
    };
    let proxy = MockServer::responding_with(put_ok_response());
    wait(open(&settings_with_proxy(&proxy)).put("a", vec!["b".into()]))
        .expect("the tunnel leads to the same server");
    let heads = proxy.requests.lock().clone();
    assert!(
        heads[0].1.starts_with("connect store.invalid:80 ") && heads[0].1.contains("basic ywrhomh1bnrlcji=")
    );
    assert!(heads[1].1.starts_with("put /records/east/a "), "{heads:?}");

    let error = read_error(&settings_with_proxy(&MockServer::responding_with(http_response(407, "", ""))));
    assert!(
        error.message.contains("highwater.tiering.proxy") && !error.message.contains("hunter2"),
        "{error}"
    );
}
