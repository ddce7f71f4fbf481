//! The contents of audit log entries. `permissions.rs` checks which requests are audited.

use super::*;

fn lines(log: &str) -> Vec<&str> {
    log.lines().filter_map(|line| line.split_once(' ')?.1.strip_prefix(" INFO audit: ")).collect()
}

#[tokio::test]
async fn each_change_is_audited_once_on_the_node_that_received_it() {
    let first = serve().start();
    let controller = format!("1@{}", first.ready_value("peer").unwrap());
    let second = serve().args(["--node-id", "2", "--initial-controllers", &controller, "--admin-write"]);
    let second = second.wrapped_in(&["env", "HIGHWATER_LOG=warn"]).start();
    let (root, ada) = (connect(&second, "root").await, connect(&second, "ada").await);
    root.create_topic("orders", 1, &[("retention.ms", "77777")]).await;
    let secrets = [("ssl.key.password", "s3cret"), ("ssl.key.pasword", "s3cret")];
    ada.try_create_topic("a\n audit: \u{2028}\u{1b}\"", 1, &secrets).await.unwrap_err();
    let topic = |name: &str| CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    for validate_only in [true, false] {
        send_request(
            &root,
            CreateTopicsRequest {
                topics: vec![topic("orders"), topic("new")],
                validate_only,
                ..Default::default()
            },
        )
        .await;
    }
    run(&second, "root", "acl allow -u ada -o write --topic orders");
    let tab = Tab::of(&second, "ada");
    // The command talks to the controller, and the second node applies the ACL a little later.
    wait_until("the second node lacks the ACL", || tab.get("topics").1.to_string().contains("orders"));
    assert_eq!(tab.send("POST /api/records", &json!({ "topic": "orders", "value": "s3cret" })).0, 200);
    assert_eq!(tab.send("POST /api/send-again?topic=orders&partition=0&offset=0", &json!({})).0, 403);
    let deletion = json!({ "topic": "orders", "confirm": "orders" });
    tab.act("delete-topic", deletion.clone());
    Tab::of(&second, "").act("delete-topic", deletion);
    let registry = Tab {
        address: second.ready_value("schemas").unwrap().replace("http://", ""),
        headers: String::new(),
    };
    // printf ada:ada-pw | base64
    registry
        .with("Authorization: Basic YWRhOmFkYS1wdw==")
        .send("PUT /config", &json!({ "compatibility": "NONE" }));

    let second_log = second.stop_cleanly();
    assert_contains(&second_log, &["77777"]);
    let log = second_log + &first.stop_cleanly();
    let expected: [&[&str]; 9] = [
        &["WebUI outcome=denied", "send-again", "lacks the read permission", "orders"],
        &[
            r#"CreateTopics outcome=done user="User:root" from=127.0.0.1 via="SASL_PLAINTEXT""#,
            r#""value":"77777""#,
        ],
        &[r#"CreateTopics outcome=denied user="User:ada""#, r#""a\n audit: \u2028\u001b\"""#],
        &["CreateTopics outcome=partly", "errors=TOPIC_ALREADY_EXISTS", "response="],
        &["CreateAcls outcome=done", r#""principal":"User:ada""#, r#""operation":"write""#],
        &[r#"Produce outcome=done user="User:ada" from=127.0.0.1 via="web UI""#, "orders"],
        &[r#"DeleteTopics outcome=denied user="User:ada""#],
        &[r#"DeleteTopics outcome=done user="WebUI:admin""#, "orders"],
        &[r#"SchemaRegistry outcome=denied user="User:ada""#, "PUT /config", "NONE"],
    ];
    let lines = lines(&log);
    for parts in expected {
        assert!(
            lines.iter().any(|line| parts.iter().all(|part| line.contains(part))),
            "{parts:?} in {lines:#?}"
        );
    }
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    assert!(!log.contains("s3cret") && !log.contains("-pw"), "{log}");
}

#[tokio::test]
async fn producers_and_consumers_do_not_fill_the_log() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    let topics = Some(vec![MetadataRequestTopic { name: Some("auto".to_owned()), ..Default::default() }]);
    send_request(&root, MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() })
        .await;
    broker.wait_for_log(r#"CreateTopics outcome=done user="User:root""#);
    let member = root.join("members").await;
    for offset in 0..15 {
        root.append("auto", 0, &[b"x"]).await.unwrap();
        root.commit(&member, "auto", 0, offset).await.unwrap();
        reset(&root, "alone", "auto").await.unwrap();
    }
    reset(&root, "another", "auto").await.unwrap();
    let log = broker.stop_cleanly();
    let lines = lines(&log);
    assert_eq!(lines.len(), 12, "{lines:#?}");
    assert_contains(lines[10], &["alone", "commits like a consumer"]);
    assert_contains(lines[11], &["OffsetCommit outcome=done", "another", r#""committed_offset":0"#]);
}
