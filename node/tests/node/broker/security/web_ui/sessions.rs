//! Authentication and session lifetime in the web UI.

use super::*;
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_broker::security::{UiIdentity, UiUser};
use highwater_core::security::scram::Hash;

#[test]
fn both_user_credentials_and_the_admin_password_authenticate() {
    let broker = serve().start();
    let anonymous = Tab::unauthenticated(&broker);
    for view in ["about", "topics", "live?follow=topics", "acls", "search?topic=t"] {
        let (status, refusal) = anonymous.get(view);
        assert_eq!((status, &refusal["login"]), (401, &json!(true)), "{view}");
    }
    assert_contains(&anonymous.raw_response("GET /", &Value::Null), &["401", "www-authenticate: Basic"]);
    assert_eq!(
        anonymous.with("User-Agent: Mozilla/5.0").send("GET /", &Value::Null).0,
        200,
        "a browser gets the login form"
    );
    let unnamed = json!({ "name": null, "color": null, "id": null });
    assert_eq!(
        anonymous.get("login").1,
        json!({ "user": true, "token": false, "admin": true, "cluster": unnamed })
    );
    for wrong in [json!({ "user": "root", "password": "ada-pw" }), json!({})] {
        assert_eq!(anonymous.send("POST /api/login", &wrong).0, 401);
    }

    let create = |tab: &Tab| tab.act("create-topic", json!({ "topic": "orders" })).0;
    let (root, admin) = (Tab::of(&broker, "root"), Tab::of(&broker, ""));
    for cross_origin in ["Origin: http://127.0.0.1:1", "Sec-Fetch-Site: same-site"] {
        assert_eq!(create(&root.with(cross_origin)), 403);
        assert_eq!(root.with(cross_origin).send("POST /api/logout", &json!({})).0, 403);
    }
    assert_eq!([create(&admin), create(&root)], [403, 200], "only the admin password needs --admin-write");
    broker.wait_for_log(r#"action=WebUI outcome=denied user="WebUI:admin""#);
    broker.wait_for_log(r#""topic":"orders""#);
    let basic =
        |pair: &str| anonymous.with(&format!("Authorization: Basic {}", BASE64_STANDARD.encode(pair)));
    assert_eq!(basic("ada:-pw").get("topics").1["total"], 1);
    assert_eq!(basic("ada:ada-pw").get("topics").1["total"], 0);
    assert_eq!(root.get("about").1["user"], "User:root");

    let tabs = Vec::from_iter((0..21).map(|_| Tab::of(&broker, "ada")));
    assert_eq!(
        [&tabs[0], &tabs[1], &root].map(|tab| tab.get("about").0),
        [401, 200, 200],
        "a user has 20 sessions"
    );
    assert_eq!(root.send("POST /api/logout", &json!({})).0, 200);
    assert_eq!(root.get("about").0, 401);
}

#[tokio::test]
async fn an_open_stream_follows_the_acls_and_ends_with_its_user() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    root.create_topic("orders", 1, &[]).await;
    let eve = ScramCredentialUpsertion {
        name: "eve".to_owned(),
        mechanism: 1,
        iterations: 4096,
        salt: "pepper".into(),
        salted_password: Hash::Sha256.salted_password(b"eve-pw", b"pepper", 4096).into(),
    };
    send_request(&root, AlterUserScramCredentialsRequest { upsertions: vec![eve], deletions: Vec::new() })
        .await;
    run(&broker, "root", "acl allow -u eve -o read --topic orders");
    let tab = Tab::of(&broker, "eve");
    let (mut topics, mut records) = (tab.follow("topics"), tab.follow("records%3Ftopic%3Dorders"));
    assert!(topics.any(|line| line.contains("orders")));

    run(&broker, "root", "acl deny -u eve -o all --topic orders");
    root.append("orders", 0, &[b"too late"]).await.unwrap();
    assert!(topics.any(|line| line.contains(r#""total":0"#)));
    run(&broker, "root", "user remove eve");
    assert!(!topics.any(|line| line.contains("orders")));
    assert!(!records.any(|line| line.contains("too late")));
    assert_eq!(tab.get("about").0, 401);
    broker.wait_for_log(r#""name":"eve","mechanism":"SCRAM-SHA-256","iterations":4096,"salt":"[hidden]","salted_password":"[hidden]""#);
}

#[tokio::test]
async fn a_new_password_of_any_mechanism_ends_only_that_users_sessions() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    let set_password = async |hash: Hash, password: &str| {
        let eve = ScramCredentialUpsertion {
            name: "eve".to_owned(),
            mechanism: hash as i8,
            iterations: 4096,
            salt: "pepper".into(),
            salted_password: hash.salted_password(password.as_bytes(), b"pepper", 4096).into(),
        };
        send_request(
            &root,
            AlterUserScramCredentialsRequest { upsertions: vec![eve], deletions: Vec::new() },
        )
        .await;
    };
    let ada = Tab::of(&broker, "ada");
    let unaffected = Tab::of(&broker, "root");
    set_password(Hash::Sha256, "eve-pw").await;
    for hash in [Hash::Sha512, Hash::Sha256] {
        let eve = Tab::of(&broker, "eve");
        let mut stream = eve.follow("topics");
        assert!(stream.any(|line| line.contains("total")));
        set_password(hash, "replaced").await;
        stream.for_each(drop);
        assert_eq!(eve.get("about").0, 401);
    }

    assert_eq!(ada.get("about").0, 200);
    let jaas = AlterableConfig {
        name: "listener.name.sasl_plaintext.plain.sasl.jaas.config".to_owned(),
        value: Some(
            "M required username=root password=root-pw user_root=root-pw user_ada=replaced;".to_owned(),
        ),
    };
    let resources =
        vec![AlterConfigsResource { resource_type: 4, resource_name: "1".to_owned(), configs: vec![jaas] }];
    send_request(&root, AlterConfigsRequest { resources, validate_only: false }).await;
    wait_until("the PLAIN session ends", || ada.get("about").0 == 401);
    assert_eq!(unaffected.get("about").0, 200);
}

#[test]
fn each_forwarded_port_has_its_own_cookie() {
    let broker = serve().start();
    let cookie_name = |port: u16| {
        let tab = Tab::unauthenticated(&broker)
            .with("Highwater-Page: 1")
            .with(&format!("Origin: http://localhost:{port}"));
        let response = tab.raw_response("POST /api/login", &json!({ "user": "ada", "password": "ada-pw" }));
        response
            .lines()
            .find_map(|line| line.strip_prefix("set-cookie: ")?.split('=').next())
            .unwrap()
            .to_owned()
    };
    assert_ne!(cookie_name(8001), cookie_name(8002));
    assert_eq!(cookie_name(8001), cookie_name(8001), "a new login replaces the cookie");
}

#[test]
fn only_a_peer_connection_can_declare_a_ui_user_and_only_once() {
    let broker = Serve::ephemeral().start();
    let declare_user = |stream: &mut TcpStream, identity| {
        stream.write_all(&UiUser { identity, host: [127, 0, 0, 1].into() }.request_frame()).unwrap();
        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        UiUser::is_accepted(response)
    };
    assert!(!declare_user(&mut TcpStream::connect(broker.address()).unwrap(), UiIdentity::Admin));
    let mut node = TcpStream::connect(broker.ready_value("peer").unwrap()).unwrap();
    node.write_all(b"KFK1").unwrap();
    node.read_exact(&mut [0; 4]).unwrap();
    assert!(declare_user(&mut node, UiIdentity::User("User:ada".to_owned())));
    assert!(!declare_user(&mut node, UiIdentity::Admin));
}
