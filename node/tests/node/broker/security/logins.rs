//! SASL on the wire.

use super::super::harness::{Broker, PATIENCE, Serve};
use super::has;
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

/// Sends all at once. Returns how many of so many answers come before the connection ends.
fn answers(stream: &mut TcpStream, frames: &[&[u8]]) -> usize {
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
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

/// Version 0 of the handshake is in use (redpanda#1270), and a malformed message is answered (redpanda#11349).
#[test]
fn nothing_is_served_before_or_behind_a_login_that_has_not_succeeded() {
    let broker = serve().start();
    let answered = |frames: &[&[u8]]| answers(&mut TcpStream::connect(broker.address()).unwrap(), frames);
    let (hello, ada, ask) = (&*handshake(1), &*authenticate("\0ada\0a"), &*metadata());
    assert_eq!(answered(&[hello, ada, ask, hello, ada, ask]), 6);
    assert_eq!(answered(&[&handshake(0), b"\0\0\0\x06\0ada\0a", ask]), 3);
    assert_eq!(answered(&[&handshake(0), b"\0\0\0\x06\0ada\0b", ask]), 1);
    assert_eq!(
        [answered(&[ask]), answered(&[hello, ask]), answered(&[ada, ask]), answered(&[b"\0\x10\0\0"])],
        [0, 1, 1, 0]
    );
    for wrong in ["\0ada\0b", "bob\0ada\0a", "nonsense"] {
        assert_eq!(answered(&[hello, &authenticate(wrong), ask]), 2);
    }
    assert_eq!(answered(&[hello, ada, hello, &authenticate("\0bob\0b"), ask]), 4);
    has(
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
    let mut forgetful = TcpStream::connect(broker.address()).unwrap();
    assert_eq!(answers(&mut forgetful, &[&handshake(1), &authenticate("\0ada\0a")]), 2);
    tokio::time::sleep(Duration::from_millis(301)).await;
    assert_eq!(answers(&mut forgetful, &[&metadata()]), 0);
    broker.says("the session of \"User:ada\" has expired");
}

#[tokio::test]
async fn a_delegation_token_acts_as_its_owner_and_makes_no_other() {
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
    for (who, seen) in [(&ada, 1), (&bob, 0)] {
        assert_eq!(
            who.send(&DescribeDelegationTokenRequest { owners: None }).await.unwrap().tokens.len(),
            seen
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
    has(&connect(&broker, &login).await.unwrap_err().to_string(), &["has expired"]);
}

#[tokio::test]
async fn a_quota_holds_for_the_user_that_has_logged_in() {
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
fn a_signed_token_logs_its_subject_in() {
    let serve = serve()
        .set("sasl.enabled.mechanisms=OAUTHBEARER")
        .set("sasl.oauthbearer.expected.audience=kafka")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:ada");
    has(&serve.refused().1, &["no unsigned tokens"]);
    let broker = serve.set(&format!("sasl.oauthbearer.jwks.endpoint.url=file://{FILES}/jwks.json")).start();
    let list = |file| {
        broker.command(&format!("acl list -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=OAUTHBEARER -X sasl.oauthbearer.token.endpoint.url=file:../net-tcp/security/tests/files/{file}"))
    };
    has(&list("token.jwt"), &["no rules"]);
    has(&list("jwks.json"), &["not a signed JWT"]);
}

fn as_user(broker: &Broker, user: &str, words: &str) -> String {
    let login = format!("-X sasl.mechanism=PLAIN -X sasl.username={user} -X sasl.password={}", &user[..1]);
    broker.command(&format!("{words} -X security.protocol=SASL_PLAINTEXT {login}"))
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

    has(&as_user(&broker, "ada", "user add eve --replace"), &["eve"]);
    busy.send(&request).await.expect("a new password ends no connection");
    has(&as_user(&broker, "ada", "user remove eve"), &["removed"]);
    busy.send(&request).await.unwrap_err();
    as_user(&broker, "ada", "user add eve");
    idle.send(&request).await.expect_err("a new user of that name is another one");
    broker.says("the account with which \"User:eve\" has authenticated was removed");

    as_user(&broker, "ada", "user remove eve");
    broker.stop_cleanly();
    connect(&serve.start(), &eve).await.expect_err("a restart does not bring it back");
}

#[tokio::test]
async fn who_changes_logins_needs_the_right_that_changes_users() {
    let broker = serve().set("authorizer.class.name=StandardAuthorizer").set("super.users=User:ada").start();
    as_user(&broker, "ada", "acl allow -u bob -o alter-configs,describe --cluster");
    let set = |user, setting: &str| as_user(&broker, user, &format!("config set --broker 1 {setting}"));
    assert!(!set("bob", "log.retention.ms=900000").contains("lacks"));
    let jaas = "listener.name.sasl_plaintext.plain.sasl.jaas.config=M\trequired\tuser_ada=a;";
    for setting in [jaas, "listener.name.sasl_plaintext.ssl.truststore.location=/mine"] {
        has(&set("bob", setting), &["lacks the alter permission on the cluster"]);
    }

    let bob = connect(&broker, &plain("bob")).await.unwrap();
    set("ada", "listener.name.sasl_plaintext.ssl.truststore.type=PEM");
    let mut replace_all = AlterConfigsRequest { resources: vec![Default::default()], ..Default::default() };
    (replace_all.resources[0].resource_type, replace_all.resources[0].resource_name) = (4, "1".into());
    let answer = bob.send(&replace_all).await.unwrap();
    assert_eq!(answer.responses[0].error_code, ErrorCode::ClusterAuthorizationFailed);
    set("ada", jaas);
    bob.send(&MetadataRequest::default()).await.expect_err("the new entry has no user bob");
}

#[tokio::test]
async fn a_placeholder_is_filled_or_refused_and_never_a_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"KafkaServer { a.Module required user_ada="${ada.password}"; };"#).unwrap();
    let with_options = |options: &str| {
        let options =
            format!("KAFKA_OPTS={options} -Djava.security.auth.login.config={}", file.path().display());
        let serve =
            Serve::ephemeral().listen("SASL_PLAINTEXT://127.0.0.1:0").set("sasl.enabled.mechanisms=PLAIN");
        serve.under(&["env", &options])
    };
    connect(&with_options("-Dada.password=a").start(), &plain("ada")).await.unwrap();
    has(&with_options("").refused().1, &["placeholder"]);
    let entry = "listener.name.sasl_plaintext.plain.sasl.jaas.config=M required user_ada=\"${PASSWORD}\";";
    has(&serve().set(entry).refused().1, &["user_ada is a placeholder"]);
}
