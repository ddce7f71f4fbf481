//! A token that is bound to a record key gives no access to other keys, on any port.

use super::*;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use highwater_broker::runtime::clock::Clock;
use highwater_rest::key;
use ring::signature::{Ed25519KeyPair, KeyPair};
use tempfile::NamedTempFile;

fn signing_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

/// Signs a token for the super user, so that only `claims` restrict it.
fn token(mut claims: Value) -> String {
    claims["sub"] = "root".into();
    claims["iss"] = "us".into();
    claims.as_object_mut().unwrap().entry("exp").or_insert(u32::MAX.into());
    let message = [json!({ "alg": "EdDSA" }), claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(signing_key().sign(message.as_bytes())))
}

fn bound(key: impl Into<Value>) -> String {
    token(json!({ "highwater_key": key.into() }))
}

fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

fn published_keys() -> NamedTempFile {
    let public = BASE64_URL_SAFE_NO_PAD.encode(signing_key().public_key());
    file_with(&json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public }] }).to_string())
}

/// Starts a broker with the topic `t`. Also returns the identity provider's JWKS file.
fn start(serve: Serve) -> (Broker, NamedTempFile) {
    let keys = published_keys();
    let broker = serve
        .set("listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER")
        .set(&format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", keys.path().display()))
        .set("sasl.oauthbearer.expected.issuer=us")
        .set("sasl.oauthbearer.clock.skew.seconds=0")
        .start();
    as_root(&broker, "topic create t --partitions 1");
    (broker, keys)
}

#[test]
fn each_stored_key_has_one_name() {
    for (stored, name) in [
        ("rider-7", "rider-7"),
        (r#""rider-7""#, "rider-7"),
        (r#""Z\u00fcrich\/7""#, "Zürich/7"),
        ("\0\0\0\0\x01\x0erider-7", "rider-7"),
        (r#""\"rider-7\"""#, r#""rider-7""#),
        (r#""rider-7" "8""#, r#""rider-7" "8""#),
        (r#""rider-7\""#, r#""rider-7\""#),
        ("\"", "\""),
        (r#"{"id":7}"#, r#"{"id":7}"#),
    ] {
        assert_eq!(key::name(stored.as_bytes()), name.as_bytes(), "{stored}");
    }
}

#[test]
fn a_bound_token_writes_and_streams_only_its_key() {
    let (broker, _keys) = start(serve());
    let root = http(&broker, "root");
    let rider = anonymous(&broker).bearer(&bound("r7"));
    let mut live = anonymous(&broker).events(&format!("/topics/t/events?access_token={}", bound("r7")));
    let v3_path = v3_path(&broker, "t");
    let v3 = |key: &Value, value: i32| {
        let record =
            json!({ "key": { "type": "JSON", "data": key }, "value": { "type": "JSON", "data": value } });
        rider.post(&v3_path, "application/json", record.to_string()).status
    };
    for other in [
        json!("r8"),
        json!("r77"),
        json!("R7"),
        json!("r7 "),
        json!("\"r7\""),
        json!(["r7"]),
        json!(""),
        Value::Null,
    ] {
        let mixed = json!([{ "key": "r7", "value": 0 }, { "key": other, "value": 0 }]);
        assert_eq!([post(&rider, "t", &mixed).status, v3(&other, 0)], [403, 403], "{other}");
        post(&root, "t", &json!([{ "key": other, "value": "of another" }])).ok();
    }
    assert_eq!(post(&rider, "t", &json!([{ "key": "r7", "value": 1 }])).ok()["offsets"][0]["offset"], 8);
    let plain =
        json!({ "records": [{ "key": BASE64_STANDARD.encode("r7"), "value": BASE64_STANDARD.encode("2") }] });
    rider.post("/topics/t", BINARY, plain.to_string()).ok();
    assert_eq!(v3(&json!("r7"), 3), 200);
    let mut late = rider.events("/topics/t/events?key=r7&from=earliest");
    for events in [&mut live, &mut late] {
        assert_eq!([(); 3].map(|()| next_value(events).unwrap()), [1, 2, 3]);
    }
    post(&anonymous(&broker).bearer(&bound(7)), "t", &json!([{ "key": 7, "value": 1 }])).ok();
    let as_long = anonymous(&broker).bearer(&bound(7)).get("/topics/t/events?key_format=long&key=7");
    assert!(as_long.status == 403 && as_long.message().contains("key_format=long"));

    for path in [
        "/topics/t/events?key=r8",
        "/topics/t/events?key=",
        "/topics/__consumer_offsets/events",
        "/topics",
        "/topics/t",
        "/brokers",
    ] {
        assert_eq!(rider.get(path).status, 403, "{path}");
    }
    assert!(rider.get("/v3/clusters").ok()["data"][0]["cluster_id"].is_string());
    assert_eq!(instance(&rider, "team").unwrap_err().status, 403);
    assert_eq!(post(&rider, "new", &json!([{ "key": "r7", "value": 1 }])).status, 404);

    let avro = |http: &Http, key: &str| {
        let body = json!({ "key_schema": "\"string\"", "value_schema": "\"int\"", "records": [{ "key": key, "value": 4 }] });
        http.post("/topics/t", AVRO, body.to_string()).status
    };
    assert_eq!(avro(&rider, "r7"), 403, "a bound token must not register a schema");
    assert_eq!([avro(&root, "r8"), avro(&rider, "r8"), avro(&rider, "r7")], [200, 403, 200]);
    assert_eq!(next_value(&mut live), Ok(json!(4)));
    broker.wait_for_log("cannot write another key");

    let body = json!({ "key_schema": "\"long\"", "records": [{ "key": 7 }] });
    let id = root.post("/topics/numbers", AVRO, body.to_string()).ok()["key_schema_id"].as_u64().unwrap();
    let mut by_bytes =
        root.events(&format!("/topics/numbers/events?from=earliest&key=%00%00%00%00%{id:02X}%0E"));
    assert_eq!(next_value(&mut by_bytes), Ok(Value::Null));
}

#[test]
fn bound_tokens_work_on_no_other_port_and_only_they_are_accepted_in_a_url() {
    let (broker, _keys) = start(serve().wrapped_in(&["env", "HIGHWATER_LOG=debug"]));
    let web_ui = Http::at(broker.ready_value("admin").unwrap());
    let log_in =
        |token: &str| web_ui.post("/api/login", "application/json", json!({ "token": token }).to_string());
    let accepted_by = |token: &str| {
        let file = file_with(token);
        let login = format!(
            "-X sasl.mechanism=OAUTHBEARER -X sasl.oauthbearer.token.endpoint.url=file:{}",
            file.path().display()
        );
        [
            broker
                .command(&format!("acl list -X security.protocol=SASL_PLAINTEXT {login}"))
                .contains("no rules"),
            Http::at(broker.ready_value("schemas").unwrap()).bearer(token).get("/subjects").status == 200,
            web_ui.bearer(token).get("/api/about").status == 200,
            log_in(token).status == 200,
            anonymous(&broker).bearer(token).get("/topics").status == 200,
        ]
    };
    let unbound = token(json!({}));
    assert_eq!(accepted_by(&unbound), [true; 5]);
    for key in [json!("r7"), Value::Null, json!(""), json!(["r7"])] {
        assert_eq!(accepted_by(&bound(key.clone())), [false; 5], "{key}");
    }
    let unnamed = json!({ "name": null, "color": null, "id": null });
    let login_form = json!({ "user": true, "token": true, "admin": false, "cluster": unnamed });
    assert_eq!(web_ui.get("/api/login").ok(), login_form);
    let cookie = log_in(&unbound).header("set-cookie").unwrap().split(';').next().unwrap().to_owned();
    assert_eq!(web_ui.with_header("Cookie", &cookie).get("/api/about").ok()["user"], "User:root");

    let by_url = |http: Http, token: &str| http.get(&format!("/topics/t/events?access_token={token}")).status;
    assert_eq!(by_url(anonymous(&broker), &unbound), 401);
    assert_eq!(by_url(anonymous(&broker), &format!("{}A", bound("r7"))), 401);
    assert_eq!(by_url(http(&broker, "root"), &bound("r7")), 400);
    let log = broker.stop().1;
    assert!(log.contains("authentication failed") && !log.contains("eyJ"), "{log}");
}

#[test]
fn streams_are_limited_for_each_key_and_end_with_their_token() {
    const PATH: &str = "/topics/t/events";
    let (broker, _keys) =
        start(serve().set("highwater.http.max.streams=3").set("highwater.http.max.streams.per.user=1"));
    let customer = |key: &str| anonymous(&broker).bearer(&bound(key));
    let _open = ["r1", "r2"].map(|key| customer(key).events(PATH));
    assert_eq!(customer("r1").get(PATH).status, 429);

    // On a busy machine, a token can expire before its request arrives.
    let expiring =
        |seconds: i64| anonymous(&broker).bearer(&token(json!({ "exp": Clock::wall().0 / 1000 + seconds })));
    let mut events =
        [2, 8, 30].into_iter().find_map(|seconds| expiring(seconds).try_events(PATH).ok()).unwrap();
    assert_eq!(next_value(&mut events), Err(401));
    let deadline = Instant::now() + TEST_TIMEOUT;
    let _third = loop {
        if let Ok(events) = customer("r3").try_events(PATH) {
            break events;
        }
        assert!(Instant::now() < deadline, "the stream that has ended still counts");
        std::thread::sleep(Duration::from_millis(20));
    };
    assert_eq!(customer("r4").get(PATH).status, 503);
}

#[tokio::test]
async fn a_bound_token_cannot_choose_key_encoding_or_partition_and_gets_a_quota_share() {
    let (broker, _keys) = start(serve().set("quota.window.num=60"));
    let rider = |key: &str| anonymous(&broker).bearer(&bound(key));
    let v3_path = v3_path(&broker, "t");
    for spelling in ["\0\0\0\0\x01\x028", "\0abcd\"8\"", r#""\u0038""#].map(|key| BASE64_STANDARD.encode(key))
    {
        let v2 =
            rider("8").post("/topics/t", BINARY, json!({ "records": [{ "key": spelling }] }).to_string());
        let record = json!({ "key": { "type": "BINARY", "data": spelling } }).to_string();
        assert_eq!([v2.status, rider("8").post(&v3_path, "application/json", record).status], [403, 403]);
    }
    assert_eq!(post(&rider("8"), "t", &json!([{ "key": 8, "partition": 0 }])).status, 403);
    assert_eq!(post(&rider("8"), "t/partitions/0", &json!([{ "key": 8 }])).status, 403);
    let write = |key: &str, bytes| {
        post(&rider(key), "t", &json!([{ "key": key, "value": "x".repeat(bytes) }])).status
    };
    assert_eq!(write("Zü/\"\n\u{1f6f5}", 1), 200);

    quotas::set_default(&connect(&broker, "root").await, "producer_byte_rate", Some(100.0)).await;
    assert_eq!([write("a", 100_000), write("a", 1), write("b", 1), write("b", 1)], [200, 429, 200, 200]);
    let error_message = |key: &str| post(&rider(key), "t", &json!([{ "key": key }])).message();
    assert!(error_message("a").starts_with("The key \"a\" has exceeded its quarter"));
    assert_eq!(["c", "d", "e", "f"].map(|key| write(key, 100_000)), [200, 200, 200, 429]);
    assert!(error_message("f").starts_with("User:root has exceeded"));

    quotas::set_default(&connect(&broker, "root").await, "producer_byte_rate", Some(200.0)).await;
    let admitted = (0..30).take_while(|key| write(&key.to_string(), 1000) == 200).count();
    assert!((1..=13).contains(&admitted), "{admitted} small requests, and a minute's quota is 12 kB");
}

#[test]
fn the_key_schema_determines_which_bound_token_matches_a_record() {
    let (broker, _keys) = start(serve());
    let root = http(&broker, "root");
    let rider = anonymous(&broker).bearer(&bound(2));
    let pair =
        r#"{"type":"record","name":"K","fields":[{"name":"a","type":"int"},{"name":"b","type":"int"}]}"#;
    let [long, pair, string] =
        [("long", "\"long\""), ("pair", pair), ("string", "\"string\"")].map(|(subject, schema)| {
            let registry = Http::at(broker.ready_value("schemas").unwrap()).basic("root", "root-pw");
            let created = registry.post(
                &format!("/subjects/{subject}/versions"),
                "application/json",
                json!({ "schema": schema }).to_string(),
            );
            [0, 0, 0, 0, u8::try_from(created.ok()["id"].as_u64().unwrap()).unwrap()]
        });
    let write = |http: &Http, key: &[u8], id: Option<[u8; 5]>, value: &str| {
        let headers = Vec::from_iter(
            id.map(|id| json!({ "name": "__key_schema_id", "value": BASE64_STANDARD.encode(id) })),
        );
        let record = json!({ "key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value), "headers": headers });
        http.post("/topics/t", BINARY, json!({ "records": [record] }).to_string()).status
    };
    let mut live = rider.events("/topics/t/events");
    assert_eq!(write(&rider, b"2", Some(long), "as 25"), 403);
    assert_eq!(write(&root, b"2", Some(long), "of 25"), 200);
    assert_eq!(write(&root, &[&pair[..], b"\x022"].concat(), None, "of 1 and 25"), 200);
    assert_eq!(write(&root, b"\x022", Some([0, 0, 0, 0, 99]), "of an unknown schema"), 200);
    assert_eq!(write(&root, b"\x022", Some(string), "own"), 200);
    assert_eq!(next_value(&mut live), Ok("own".into()));
    let mut undecoded = rider.events("/topics/t/events?from=earliest&format=binary");
    assert_eq!(next_value(&mut undecoded), Ok(BASE64_STANDARD.encode("own").into()));
}

#[test]
fn the_operator_can_demand_the_claim_for_a_user() {
    let (broker, _keys) = start(serve().set("highwater.oauth.bound.users=riders; User:root"));
    post(&anonymous(&broker).bearer(&bound("r7")), "t", &json!([{ "key": "r7", "value": 1 }])).ok();
    for (port, path) in [("http", "/topics"), ("schemas", "/subjects")] {
        let reply = Http::at(broker.ready_value(port).unwrap()).bearer(&token(json!({}))).get(path);
        assert_eq!(reply.status, 401);
        assert!(reply.message().contains("lacks the claim highwater_key"));
    }
}

#[test]
fn a_withdrawn_key_ends_streams_and_a_new_key_works_at_once() {
    let (broker, keys) = start(serve());
    let published = std::fs::read(&keys).unwrap();
    let client = anonymous(&broker).bearer(&token(json!({})));
    let mut events = client.events("/topics/t/events");

    std::fs::write(&keys, r#"{"keys": []}"#).unwrap();
    assert_eq!(next_value(&mut events), Err(401));
    assert_eq!(client.get("/topics").status, 401);

    std::fs::write(&keys, "unreadable").unwrap();
    assert_eq!(client.get("/topics").status, 503, "the provider may have published the key");

    std::fs::write(&keys, published).unwrap();
    assert_eq!(client.get("/topics").status, 200);
}

#[test]
fn removing_a_mechanism_ends_only_its_streams() {
    let (broker, _keys) = start(serve());
    let mut by_token = anonymous(&broker).bearer(&token(json!({}))).events("/topics/t/events");
    let mut by_password = http(&broker, "root").events("/topics/t/events?from=earliest");
    as_root(&broker, "config set --broker 1 listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN");
    assert_eq!(next_value(&mut by_token), Err(401));
    post(&http(&broker, "root"), "t", &json!([{ "value": 1 }])).ok();
    assert_eq!(next_value(&mut by_password), Ok(1.into()));
}

#[test]
fn a_password_change_ends_only_the_streams_of_its_user() {
    let (broker, _keys) = start(serve().set("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512"));
    let mut stream = http(&broker, "root").events("/topics/t/events?from=earliest");
    as_root(&broker, "user add ada");
    post(&http(&broker, "root"), "t", &json!([{ "value": 1 }])).ok();
    assert_eq!(next_value(&mut stream), Ok(1.into()));
    as_root(&broker, "user add root");
    assert_eq!(next_value(&mut stream), Err(401));
}

/// A node whose HTTP port accepts only tokens, and whose Kafka listener is open.
fn token_only_node(keys: &NamedTempFile) -> Serve {
    Serve::ephemeral()
        .args(["--http", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
        .set("highwater.http.stream.heartbeat.ms=200")
        .set("listener.name.http.sasl.enabled.mechanisms=OAUTHBEARER")
        .set(&format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", keys.path().display()))
        .set("sasl.oauthbearer.expected.issuer=us")
}

#[test]
fn a_node_without_keys_starts_but_its_http_port_is_not_ready() {
    let keys = file_with(r#"{"keys": []}"#);
    let broker = token_only_node(&keys).start();
    broker.wait_for_log("broker users with a token");
    assert_eq!(["/readyz", "/readyz/http"].map(|path| broker.admin_get(path).0), [200, 503]);
    assert!(broker.admin_get("/metrics").1.contains("\nhighwater_credential_reload_errors 1\n"));
}

#[test]
fn the_bound_users_of_one_broker_apply_on_all() {
    let keys = published_keys();
    let [voter] = crate::ports::stable_addresses();
    let node = || token_only_node(&keys).set(&format!("controller.quorum.voters=1@{voter}"));
    let lenient = node().args(["--peer-listen", &voter]).start();
    lenient.command("topic create t --partitions 1");
    let unbound = anonymous(&lenient).bearer(&token(json!({})));
    let mut events = unbound.events("/topics/t/events");
    let _strict = node()
        .args(["--node-id", "2", "--peer-listen", "127.0.0.1:0"])
        .set("process.roles=broker")
        .set("highwater.oauth.bound.users=root")
        .start();
    assert_eq!(next_value(&mut events), Err(401));
    assert!(unbound.get("/topics").message().contains("on broker 2"));
    post(&anonymous(&lenient).bearer(&bound("r7")), "t", &json!([{ "key": "r7", "value": 1 }])).ok();
}
