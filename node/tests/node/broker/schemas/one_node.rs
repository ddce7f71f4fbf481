//! A registry on one node: its topic, its endpoints, and durability across a kill.

use super::super::harness::Serve;
use super::*;
use highwater_protocol::messages::ApiVersionsRequest;

const PORT_FLAGS: [&str; 4] = ["--schemas", "127.0.0.1:0", "--admin", "127.0.0.1:0"];

#[tokio::test]
async fn ids_outlive_a_deletion_and_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let serve = Serve::at(dir.path()).args(PORT_FLAGS);
    let broker = serve.start();
    broker.wait_for_log("port: the schema registry at 127.0.0.1:");
    let http = Http::of(&broker);
    assert_eq!(http.get("/subjects").await, (200, json!([])));
    assert_eq!(http.send("POST /subjects/s/versions", &json!({ "schema": "{" })).await.0, 422);
    assert_eq!(http.send("DELETE /subjects/s", &Value::Null).await.0, 404);
    assert!(
        !broker.admin_get("/metrics").1.contains("__schemas"),
        "nothing was stored, so there is no topic"
    );

    assert_eq!([http.register("s", 1).await, http.register("s", 2).await], [1, 2]);
    for line in ["DELETE /subjects/s/versions/2", "DELETE /subjects/s/versions/2?permanent=true"] {
        assert_eq!(http.send(line, &Value::Null).await, (200, json!(2)));
    }
    let metrics = broker.admin_get("/metrics").1;
    assert_contains(&metrics, "highwater_schema_requests_total{status=\"422\"} 1\n");
    assert_contains(&metrics, "highwater_schema_versions{state=\"live\"} 1\n");
    assert_contains(broker.command("topic delete __schemas"), "cannot be deleted");
    assert_contains(broker.command("produce __schemas --file Cargo.toml"), "INVALID_TOPIC_EXCEPTION");
    broker.kill();

    let broker = serve.start();
    let http = Http::of(&broker);
    assert_eq!(field_count(&http.get("/schemas/ids/1").await.1), 1);
    assert_eq!(http.get("/schemas/ids/2").await.0, 404);
    assert_eq!(http.register("s", 3).await, 3);
    assert_eq!(http.get("/subjects/s/versions").await.1, json!([1, 3]));
    broker.stop_cleanly();

    let without_port = Serve::at(dir.path()).start();
    let (dial, port) = (TcpDial::default(), without_port.address().port());
    assert_eq!(without_port.ready_value("schemas"), None);
    assert_eq!(over_kafka(&dial, port, "GET /subjects", &Value::Null).await, Ok((200, json!(["s"]))));
    for line in ["POST /subjects/s/versions", "DELETE /subjects/s", "PUT /config"] {
        assert_contains(over_kafka(&dial, port, line, &schema(4)).await.unwrap().1, "--schemas HOST:PORT");
    }
}

#[tokio::test]
async fn cross_site_requests_and_oversized_bodies_are_rejected_but_large_schemas_are_not() {
    let broker = Serve::ephemeral().args(PORT_FLAGS).start();
    let register = "POST /subjects/s/versions";
    assert_eq!(Http::of(&broker).with("Origin: https://example.com").send(register, &schema(1)).await.0, 403);
    assert_eq!(Http::of(&broker).with("Content-Type: text/plain").send(register, &schema(1)).await.0, 415);
    let http = Http::of(&broker);
    assert_eq!(http.get("/subjects").await.1, json!([]));
    let documented = |bytes| json!({ "schema": format!(r#"{{"type":"fixed","name":"F","size":1,"doc":"{}"}}"#, "x".repeat(bytes)) });
    assert_eq!(http.send(register, &documented(9 << 20)).await.1["error_code"], 413);
    assert_eq!(http.send(register, &documented(2 << 20)).await.0, 200);
}

#[tokio::test]
async fn the_registry_api_key_is_advertised_only_to_highwater_clients() {
    let broker = Serve::ephemeral().start();
    let connection =
        Connection::connect(&TcpDial::default(), "127.0.0.1", broker.address().port(), Default::default())
            .await
            .unwrap();
    for (software, is_advertised) in [("librdkafka", false), ("highwater", true)] {
        let request =
            ApiVersionsRequest { client_software_name: software.into(), client_software_version: "1".into() };
        let keys = connection.send(&request).await.unwrap().api_keys;
        assert_eq!(
            keys.iter().any(|api| api.api_key == SchemaRegistryRequest::KEY),
            is_advertised,
            "{software}"
        );
    }
}
