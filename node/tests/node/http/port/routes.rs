//! Paths, queries and media types.

use super::{serve, start};
use crate::http::client::{AVRO, BINARY, JSON, V2};
use highwater_rest::{ConsumerRoute, EmbeddedFormat, InstanceAction, QueryParameters, Route, media};

#[test]
fn paths_are_normalised_and_percent_decoded() {
    for path in ["/topics/a.b", "//topics/a.b", "/topics/a%2Eb/"] {
        assert_eq!(Route::parse("POST", path), Ok(Route::Produce { topic: "a.b".into(), partition: None }));
    }
    let v3 = Route::ProduceV3 { cluster: "c".into(), topic: "t".into() };
    assert_eq!(Route::parse("POST", "/kafka/v3/clusters/c/topics/t/records"), Ok(v3));
    let call =
        ConsumerRoute::Instance { name: "a+b".into(), incarnation: None, action: InstanceAction::Delete };
    let delete = Route::Consumers { group: "x/y z".into(), call };
    assert_eq!(Route::parse("DELETE", "/consumers/x%2Fy%20z/instances/a+b"), Ok(delete));

    for (method, path, code) in [
        ("POST", "/topics/", 405),
        ("POST", "/topics//events", 404),
        ("POST", "/topics/t/partitions/-1", 40402),
        ("POST", "/topics/t/partitions/4294967296", 40402),
        ("GET", "/topics/%ff", 400),
        ("GET", "/kafka/topics", 404),
        ("DELETE", "/consumers/g/instances//subscription", 404),
        ("HEAD", "/consumers/g/instances/i/records", 405),
    ] {
        assert_eq!(Route::parse(method, path).unwrap_err().error_code, code, "{method} {path}");
    }
}

#[test]
fn query_values_are_bytes_and_never_appear_in_diagnostics() {
    let query = QueryParameters::parse("key=a+b%2B%ff=&&n=-7&key&access%5Ftoken=secret");
    assert_eq!(Vec::from_iter(query.all("key")), [&b"a b+\xff="[..], b""]);
    assert_eq!([query.number("n"), query.number("absent")], [Ok(Some(-7)), Ok(None)]);
    assert_eq!(query.text("key").unwrap_err().status, 400);
    assert!(!format!("{query:?} {}", query.number("access_token").unwrap_err()).contains("secret"));
}

#[test]
fn media_types_may_have_parameters_and_any_case() {
    let format = |given| media::format_of_records(given).map_err(|problem| problem.status);
    assert_eq!(format(Some("Application/JSON ; charset=UTF-8")), Ok(EmbeddedFormat::Json));
    assert_eq!(format(Some(BINARY)), Ok(EmbeddedFormat::Binary));
    assert_eq!([None, Some(V2), Some("text/plain; application/json")].map(format), [Err(415); 3]);

    let accepts_json = |accept: &str| media::accepts_records(Some(accept), EmbeddedFormat::Json);
    assert!(accepts_json("text/html, *; q=.2, */*; q=.2") && accepts_json(&format!("{AVRO}, {JSON};q=0.1")));
    assert!(!accepts_json(&format!("{AVRO}, {JSON}; q=0.0")));
}

#[test]
fn a_version_1_media_type_is_rejected_with_its_version_2_equivalent() {
    for (old, new) in
        [(".v1", BINARY), ("", BINARY), (".binary.v1", BINARY), (".json.v1", JSON), (".avro.v1", AVRO)]
    {
        let refusal =
            media::format_of_records(Some(&format!("application/vnd.kafka{old}+json"))).unwrap_err();
        assert!(refusal.message.starts_with("Version 1") && refusal.message.contains(new), "{refusal}");
    }
}

#[test]
fn responses_have_the_headers_and_links_that_clients_need() {
    let (_broker, http) = start(&serve());
    assert_eq!(http.get("/").body, "{}");
    assert_eq!(http.get("/subjects").refusal(), (404, 404));
    assert_eq!(http.delete("/topics/t").header("allow"), Some("GET, HEAD, POST"));
    assert_eq!(http.request("HEAD", "/topics/t/events", None).status, 200);
    assert_eq!(http.get("/topics").header("content-type"), Some(V2));
    assert_eq!(
        http.with_header("Accept", media::JSON).get("/topics").header("content-type"),
        Some(media::JSON)
    );

    let proxied = http.with_header("Host", "a.test").with_header("X-Forwarded-Proto", "https");
    for (name, value, base) in [
        ("X-Forwarded-Port", "443", "https://a.test"),
        ("X-Forwarded-Port", "8443", "https://a.test:8443"),
        ("X-Forwarded-Host", "b.test, inner", "https://b.test"),
        ("X-Forwarded-Prefix", "/rest/", "https://a.test/rest"),
        ("Forwarded", "for=x;Host=\"c.test:81\";proto=http, host=inner", "http://c.test:81"),
    ] {
        let created = proxied.with_header(name, value).post("/consumers/g", V2, "{}").ok();
        assert!(
            created["base_uri"].as_str().unwrap().starts_with(&format!("{base}/consumers/g/")),
            "{created}"
        );
    }
}
