//! SASL on the wire.

use super::super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::assert_contains;
use crate::launcher::program;
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::{ClientError, Connection, Login, TcpDial};
use highwater_core::security::scram::Hash;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, request_frame};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net-tcp/security/tests/files");

fn serve() -> Serve {
    Serve::ephemeral()
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256")
        .set("listener.name.SASL_PLAINTEXT.plain.sasl.jaas.config=Module required user_ada=a user_bob=b;")
}

fn plain(user: &str) -> Login {
    Login::Plain(user.to_owned(), user[..1].into())
}

async fn connect(broker: &Broker, login: &Login) -> Result<Connection, ClientError> {
    let connection =
        Connection::connect(&TcpDial::default(), "127.0.0.1", broker.address().port(), Default::default())
            .await?;
    connection.log_in(login).await.map(|()| connection)
}

/// Sends all frames at once. Returns the number of responses that arrive before the connection closes.
fn count_responses(stream: &mut TcpStream, frames: &[&[u8]]) -> usize {
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(&frames.concat()).unwrap();
    let mut length = [0; 4];
    let mut read = || {
        stream
            .read_exact(&mut length)
            .and_then(|()| stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]))
    };
    frames.iter().take_while(|_| read().is_ok()).count()
}

fn handshake(version: i16) -> bytes::Bytes {
    request_frame(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, version, 0, None).unwrap()
}

fn authenticate(message: &'static str) -> bytes::Bytes {
    request_frame(&SaslAuthenticateRequest { auth_bytes: message.into() }, 1, 0, None).unwrap()
}

fn metadata() -> bytes::Bytes {
    request_frame(&MetadataRequest::default(), 4, 0, None).unwrap()
}

/// Clients still use handshake version 0 (redpanda#1270), and a malformed message gets a response (redpanda#11349).
#[test]
fn no_request_is_served_before_authentication_or_after_its_failure() {
    let broker = serve().start();
    let responses_to =
        |frames: &[&[u8]]| count_responses(&mut TcpStream::connect(broker.address()).unwrap(), frames);
    let (hello, ada, query) = (&*handshake(1), &*authenticate("\0ada\0a"), &*metadata());
    assert_eq!(responses_to(&[hello, ada, query, hello, ada, query]), 6);
    assert_eq!(responses_to(&[&handshake(0), b"\0\0\0\x06\0ada\0a", query]), 3);
    assert_eq!(responses_to(&[&handshake(0), b"\0\0\0\x06\0ada\0b", query]), 1);
    assert_eq!(
        [
            responses_to(&[query]),
            responses_to(&[hello, query]),
            responses_to(&[ada, query]),
            responses_to(&[b"\0\x10\0\0"])
        ],
        [0, 1, 1, 0]
    );
    for wrong in ["\0ada\0b", "bob\0ada\0a", "nonsense"] {
        assert_eq!(responses_to(&[hello, &authenticate(wrong), query]), 2);
    }
    assert_eq!(responses_to(&[hello, ada, hello, &authenticate("\0bob\0b"), query]), 4);
    assert_contains(
        &broker.stop_cleanly(),
        &[
            "authentication failed for user \"ada\" by PLAIN: the password is wrong",
            "sasl.server.max.receive.size",
        ],
    );
}

/// kafka#12179, kafka#7723
#[tokio::test]
async fn an_expired_session_is_closed() {
    let broker = serve().set("connections.max.reauth.ms=300").start();
    let mut stream = TcpStream::connect(broker.address()).unwrap();
    assert_eq!(count_responses(&mut stream, &[&handshake(1), &authenticate("\0ada\0a")]), 2);
    tokio::time::sleep(Duration::from_millis(301)).await;
    assert_eq!(count_responses(&mut stream, &[&metadata()]), 0);
    broker.wait_for_log("the session of \"User:ada\" has expired");
}

#[tokio::test]
async fn a_delegation_token_acts_as_its_owner_but_cannot_create_tokens() {
    let broker = serve()
        .set("delegation.token.secret.key=k")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:ada")
        .start();
    let (ada, bob) =
        (connect(&broker, &plain("ada")).await.unwrap(), connect(&broker, &plain("bob")).await.unwrap());
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("ada".into()),
        ..Default::default()
    };
    assert_eq!(bob.send(&request).await.unwrap().error_code, ErrorCode::DelegationTokenAuthorizationFailed);
    let token = ada.send(&request).await.unwrap();
    for (connection, visible_tokens) in [(&ada, 1), (&bob, 0)] {
        assert_eq!(
            connection.send(&DescribeDelegationTokenRequest { owners: None }).await.unwrap().tokens.len(),
            visible_tokens
        );
    }
    let login = Login::DelegationToken(
        Hash::Sha256,
        token.token_id,
        BASE64_STANDARD.encode(&token.hmac).as_str().into(),
    );
    let delegate = connect(&broker, &login).await.unwrap();
    assert_eq!(delegate.send(&DescribeLogDirsRequest::default()).await.unwrap().error_code, ErrorCode::None);
    assert_eq!(
        delegate.send(&request).await.unwrap().error_code,
        ErrorCode::DelegationTokenRequestNotAllowed
    );
    ada.send(&ExpireDelegationTokenRequest { hmac: token.hmac, expiry_time_period_ms: -1 }).await.unwrap();
    assert_contains(&connect(&broker, &login).await.unwrap_err().to_string(), &["has expired"]);
}

#[tokio::test]
async fn a_user_quota_applies_to_the_authenticated_principal() {
    let broker = serve().start();
    let (ada, bob) =
        (connect(&broker, &plain("ada")).await.unwrap(), connect(&broker, &plain("bob")).await.unwrap());
    let mut quota = AlterClientQuotasRequest { entries: vec![Default::default()], ..Default::default() };
    let entry = &mut quota.entries[0];
    (entry.entity, entry.ops) = (vec![Default::default()], vec![Default::default()]);
    (entry.entity[0].entity_type, entry.entity[0].entity_name) = ("user".into(), Some("ada".into()));
    (entry.ops[0].key, entry.ops[0].value) = ("producer_byte_rate".into(), 10.0);
    bob.send(&quota).await.unwrap();
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(vec![0; 10_000].into()) }];
    let produce = ProduceRequest {
        acks: 1,
        topic_data: vec![TopicProduceData { partition_data, ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(bob.send(&produce).await.unwrap().throttle_time_ms, 0);
    assert_ne!(ada.send(&produce).await.unwrap().throttle_time_ms, 0);
}

#[test]
fn a_signed_token_authenticates_its_subject() {
    let serve = serve()
        .set("sasl.enabled.mechanisms=OAUTHBEARER")
        .set("sasl.oauthbearer.expected.audience=kafka")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:ada");
    assert_contains(&serve.start_and_fail().1, &["no unsigned tokens"]);
    let serve = serve.set(&format!("sasl.oauthbearer.jwks.endpoint.url=file://{FILES}/jwks.json"));
    assert_contains(&serve.start_and_fail().1, &["set sasl.oauthbearer.expected.issuer"]);
    let broker = serve.set("sasl.oauthbearer.expected.issuer=us").start();
    let list = |file| {
        broker.command(&format!("acl list -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=OAUTHBEARER -X sasl.oauthbearer.token.endpoint.url=file:../net-tcp/security/tests/files/{file}"))
    };
    assert_contains(&list("token.jwt"), &["no rules"]);
    assert_contains(&list("jwks.json"), &["not a signed JWT"]);
}

fn as_user(broker: &Broker, user: &str, command_line: &str) -> String {
    let login = format!("-X sasl.mechanism=PLAIN -X sasl.username={user} -X sasl.password={}", &user[..1]);
    broker.command(&format!("{command_line} -X security.protocol=SASL_PLAINTEXT {login}"))
}

#[tokio::test]
async fn a_first_user_is_added_once_and_loses_its_connections_when_it_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let formatted = program()
        .args([
            "format",
            "--standalone",
            "--add-scram",
            "SCRAM-SHA-256=[name=eve,password=hunter2]",
            "--data-dir",
        ])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(formatted.status.success(), "{formatted:?}");
    assert!(!std::fs::read_to_string(dir.path().join("first-users")).unwrap().contains("hunter2"));
    let serve = Serve::at(dir.path())
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256")
        .set("sasl.jaas.config=Module required user_ada=a;");
    let broker = serve.start();
    let eve = Login::Scram(Hash::Sha256, "eve".to_owned(), "hunter2".into());
    let (busy, idle) = (connect(&broker, &eve).await.unwrap(), connect(&broker, &eve).await.unwrap());
    let request = MetadataRequest::default();

    assert_contains(&as_user(&broker, "ada", "user remove eve"), &["removed"]);
    busy.send(&request).await.unwrap_err();
    as_user(&broker, "ada", "user add eve");
    idle.send(&request).await.expect_err("a recreated user does not inherit connections");
    broker.wait_for_log("the credential with which \"User:eve\" has authenticated was replaced or removed");

    as_user(&broker, "ada", "user remove eve");
    broker.stop_cleanly();
    connect(&serve.start(), &eve).await.expect_err("a restart does not restore the user");
}

#[tokio::test]
async fn a_replaced_password_ends_its_connections_and_delegation_tokens() {
    let broker = serve()
        .set("delegation.token.secret.key=k")
        .set("highwater.sasl.first.users=SCRAM-SHA-256=[name=eve,password=leaked]")
        .start();
    let eve = connect(&broker, &Login::Scram(Hash::Sha256, "eve".to_owned(), "leaked".into())).await.unwrap();
    let (ada, bob) =
        (connect(&broker, &plain("ada")).await.unwrap(), connect(&broker, &plain("bob")).await.unwrap());
    let create_token = async |owner: &Connection| {
        let token = owner.send(&CreateDelegationTokenRequest::default()).await.unwrap();
        Login::DelegationToken(
            Hash::Sha256,
            token.token_id,
            BASE64_STANDARD.encode(&token.hmac).as_str().into(),
        )
    };
    let (token_of_eve, token_of_ada) = (create_token(&eve).await, create_token(&ada).await);
    let delegate = connect(&broker, &token_of_eve).await.unwrap();
    let request = MetadataRequest::default();

    // The command's own connection must last until both of the user's credentials are set.
    let as_eve = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=eve -X sasl.password=leaked";
    assert_contains(&broker.command(&format!("user add eve --replace {as_eve}")), &["added user eve"]);
    eve.send(&request).await.unwrap_err();
    delegate.send(&request).await.unwrap_err();
    connect(&broker, &token_of_eve).await.unwrap_err();
    connect(&broker, &token_of_ada).await.expect("other users keep their tokens");

    let jaas = "listener.name.sasl_plaintext.plain.sasl.jaas.config=M\trequired\tuser_ada=a\tuser_bob=new;";
    as_user(&broker, "ada", &format!("config set --broker 1 {jaas}"));
    bob.send(&request).await.unwrap_err();
    ada.send(&request).await.expect("other users keep their connections");
}

#[tokio::test]
async fn changing_authentication_settings_requires_alter_on_the_cluster() {
    let broker = serve().set("authorizer.class.name=StandardAuthorizer").set("super.users=User:ada").start();
    as_user(&broker, "ada", "acl allow -u bob -o alter-configs,describe --cluster");
    let set = |user, setting: &str| as_user(&broker, user, &format!("config set --broker 1 {setting}"));
    assert!(!set("bob", "log.retention.ms=900000").contains("lacks"));
    let jaas = "listener.name.sasl_plaintext.plain.sasl.jaas.config=M\trequired\tuser_ada=a;";
    for setting in [jaas, "listener.name.sasl_plaintext.ssl.truststore.location=/mine"] {
        assert_contains(&set("bob", setting), &["lacks the alter permission on the cluster"]);
    }

    let bob = connect(&broker, &plain("bob")).await.unwrap();
    set("ada", "listener.name.sasl_plaintext.ssl.truststore.type=PEM");
    let mut replace_all = AlterConfigsRequest { resources: vec![Default::default()], ..Default::default() };
    (replace_all.resources[0].resource_type, replace_all.resources[0].resource_name) = (4, "1".into());
    let response = bob.send(&replace_all).await.unwrap();
    assert_eq!(response.responses[0].error_code, ErrorCode::ClusterAuthorizationFailed);
    set("ada", jaas);
    bob.send(&MetadataRequest::default()).await.expect_err("the new entry has no user bob");
}

#[tokio::test]
async fn a_placeholder_is_resolved_or_rejected_but_never_used_as_a_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"KafkaServer { a.Module required user_ada="${ada.password}"; };"#).unwrap();
    let with_options = |options: &str| {
        let options =
            format!("KAFKA_OPTS={options} -Djava.security.auth.login.config={}", file.path().display());
        let serve =
            Serve::ephemeral().listen("SASL_PLAINTEXT://127.0.0.1:0").set("sasl.enabled.mechanisms=PLAIN");
        serve.wrapped_in(&["env", &options])
    };
    connect(&with_options("-Dada.password=a").start(), &plain("ada")).await.unwrap();
    assert_contains(&with_options("").start_and_fail().1, &["placeholder"]);
    let entry = "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required user_ada=\"${PASSWORD}\";";
    assert_contains(&serve().set(entry).start_and_fail().1, &["user_ada is a placeholder"]);
}
