//! Tests ACLs, SASL authentication and delegation tokens without a broker.

use highwater_core::config::ConfigMap;
use highwater_core::metadata::{
    Controller, FORMAT_FEATURE, FORMAT_SECURITY, MetadataImage, Plan, Record, TokenChange, TokenContext,
};
use highwater_core::security::Operation::{All, Describe, Read, Write};
use highwater_core::security::Pattern::{Literal, Prefixed};
use highwater_core::security::Permission::{Allow, Deny};
use highwater_core::security::sasl::{Exchange, Failure, Mechanism, Realm, Step};
use highwater_core::security::scram::{ClientFirst, Hash};
use highwater_core::security::*;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;

const ADA: Subject<'_> =
    Subject { principal: "User:ada", host: std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 2, 3)) };

fn rule(permission: Permission, operation: Operation, pattern: Pattern, name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern,
        name: name.to_owned(),
        principal: ADA.principal.to_owned(),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    }
}

fn all(rules: &[Acl]) -> Acls {
    let mut acls = Acls::default();
    rules.iter().for_each(|acl| acls.set(acl, true));
    acls
}

fn allows(rules: &[Acl], operation: Operation) -> bool {
    Authorizer::default().decide(&all(rules), ADA, operation, Resource::topic("orders")).allows()
}

fn controller(level: i16) -> Controller {
    Controller::new(
        MetadataImage::default().replayed(&[Record::Feature { name: FORMAT_FEATURE.to_owned(), level }]),
    )
}

/// Applies the records of a plan to `controller` and returns the plan's response. Asserts that the changes
/// survive record encoding and a snapshot round trip.
fn apply<R>(controller: &mut Controller, plan: impl FnOnce(&Controller) -> Plan<R>) -> R {
    let (before, Plan { records, response }) = (controller.latest().clone(), plan(controller));
    controller.appended(records.iter().map(|record| Record::decode(&record.encode()).unwrap()).collect());
    let now = controller.latest();
    assert_eq!(MetadataImage::restore(&now.snapshot(), now.offset()), *now);
    assert_eq!(before.replayed(&now.changes_since(&before)).security(), now.security());
    response
}

fn add_user(controller: &mut Controller, name: &str, iterations: u32) -> ErrorCode {
    let salted_password = Hash::Sha256.salted_password(b"pw", b"some salt", iterations).into();
    let upsertions = vec![ScramCredentialUpsertion {
        name: name.to_owned(),
        mechanism: 1,
        iterations: iterations as i32,
        salt: "some salt".into(),
        salted_password,
    }];
    let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
    apply(controller, |controller| controller.plan_alter_scram_credentials(&request, "key".into())).results[0]
        .error_code
}

fn realm(controller: &Controller) -> Realm<'_> {
    Realm {
        settings: ListenerSettings::fixed(const { &ConfigMap::new() }, ""),
        security: controller.latest().security(),
        bearers: None,
        now: Timestamp(0),
        nonce: "S",
    }
}

fn scram(controller: &Controller, first: &str, password: &str) -> (String, Result<Step, Failure>) {
    let mut exchange = Exchange::new(Mechanism::Scram(Hash::Sha256));
    let Ok(Step::Challenge(challenge)) = exchange.step(realm(controller), first.as_bytes()) else {
        panic!("{first} is rejected")
    };
    let (last, _) =
        ClientFirst::parse(first).unwrap().prove(Hash::Sha256, &password.into(), &challenge).unwrap();
    (challenge, exchange.step(realm(controller), last.as_bytes()))
}

#[test]
fn a_denial_wins_and_only_a_permission_implies_another() {
    let rules = [
        rule(Allow, All, Literal, "orders"),
        rule(Deny, Read, Prefixed, "ord"),
        rule(Deny, All, Prefixed, "orb"),
    ];
    assert_eq!([Read, Write, Describe].map(|operation| allows(&rules, operation)), [false, true, true]);
    assert_eq!(
        [Read, Write, Describe].map(|operation| allows(&[rule(Allow, Write, Literal, "*")], operation)),
        [false, true, true]
    );
}

/// A prefixed ACL named `*` is not a wildcard, so it gets a warning (confluentinc/kafka#1617).
#[test]
fn a_prefixed_star_matches_nothing_and_is_doubted() {
    let star = rule(Allow, All, Prefixed, "*");
    assert!(star.doubt().is_some() && !allows(&[star], Read));
}

#[test]
fn a_host_is_an_address_or_a_network() {
    let from = |host: &str| allows(&[Acl { host: host.to_owned(), ..rule(Allow, Read, Literal, "*") }], Read);
    assert_eq!(
        ["10.1.2.3", "10.0.0.0/15", "10.0.0.0/16", "10.1.2.4", "10.1.2.3/33", "localhost"].map(from),
        [true, true, false, false, false, false]
    );
}

/// An idempotent producer needs write permission on at least one topic name that no deny rule covers
/// (redpanda#2280).
#[test]
fn an_idempotent_producer_needs_one_topic_that_no_denial_covers() {
    let beside = |denial| {
        Authorizer::default()
            .allows_writing_somewhere(&all(&[rule(Allow, Write, Prefixed, "ord"), denial]), ADA)
    };
    assert!(
        beside(rule(Deny, Write, Literal, "ord"))
            && !beside(rule(Deny, All, Prefixed, "o"))
            && !beside(rule(Deny, Write, Literal, "*"))
    );
}

#[test]
fn rules_wait_for_their_level_keep_their_bytes_and_go_by_filter() {
    let rules = [rule(Allow, Read, Prefixed, "o"), rule(Deny, Write, Literal, "x")];
    let create = |controller: &Controller| {
        controller
            .plan_create_acls(CreateAclsRequest { creations: rules.iter().map(Acl::creation).collect() })
    };
    assert_eq!(create(&controller(FORMAT_SECURITY - 1)).records, []);
    let controller = &mut controller(FORMAT_SECURITY);
    assert_eq!(create(controller).records[1].encode(), b"\x01\x0d\0\0\x01\x01o\x08User:ada\x01*\x01\x01\x01");
    apply(controller, create);
    let matching = DeleteAclsFilter {
        pattern_type_filter: 2,
        resource_name_filter: Some("orders".to_owned()),
        ..AclFilter::only(&rules[0])
    };
    apply(controller, |controller| {
        controller.plan_delete_acls(DeleteAclsRequest { filters: vec![matching] })
    });
    assert_eq!(*controller.latest().security().acls, all(&rules[1..]));
}

/// Checks the SCRAM-SHA-256 computation against the example in RFC 7677.
#[test]
fn scram_computes_what_the_standard_does() {
    let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    let (last, answer) = ClientFirst::new("user", false, "rOprNGfwEbeRWgbNEkqO".to_owned())
        .prove(Hash::Sha256, &"pencil".into(), challenge)
        .unwrap();
    assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
    assert_eq!(answer, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
}

/// A SCRAM exchange must not reveal whether a user exists. The known user's first message also contains an
/// extension, which must be accepted (redpanda#28147).
#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    let controller = &mut controller(FORMAT_SECURITY);
    assert_eq!(add_user(controller, "a,d=a", 5000), ErrorCode::None);
    let (known, unknown) = ("n,,n=a=2Cd=3Da,r=C,tenant=7", "n,,n=eve,r=C");
    assert!(
        matches!(scram(controller, known, "pw").1, Ok(Step::Proven(proven)) if proven.principal == "User:a,d=a")
    );
    let [(real, wrong), (decoy, nobody)] = [known, unknown].map(|first| scram(controller, first, "guess"));
    assert_eq!((real.len(), wrong.unwrap_err().told), (decoy.len(), nobody.unwrap_err().told));
    assert!(
        decoy.ends_with("i=5000")
            && decoy == scram(controller, unknown, "").0
            && decoy != scram(controller, "n,,n=mal,r=C", "").0
    );
}

/// Every SASL mechanism returns an error for a malformed first message (redpanda#11349).
#[test]
fn a_malformed_message_is_refused() {
    let controller = &controller(FORMAT_SECURITY);
    for mechanism in Mechanism::ALL {
        for message in [
            &b""[..],
            b"\xff",
            b"\0\0",
            b"n,,",
            b"n,,n=a=b,r=C",
            b"n,a=b,n=a,r=C",
            b"p=tls-unique,,n=a,r=C",
            b"n,,m=x,n=a,r=C",
        ] {
            Exchange::new(mechanism).step(realm(controller), message).unwrap_err();
        }
    }
}

/// The controller rejects SCRAM credentials with an unusable user name or an iteration count out of range
/// (redpanda#9567).
#[test]
fn a_user_that_could_not_log_in_safely_is_not_created() {
    for (name, iterations) in
        [("", 4096), ("zoë", 4096), ("a\0", 4096), ("ANONYMOUS", 4096), ("ada", 4095), ("ada", 16385)]
    {
        assert_eq!(
            add_user(&mut controller(FORMAT_SECURITY), name, iterations),
            ErrorCode::UnacceptableCredential
        );
    }
    assert_eq!(add_user(&mut controller(FORMAT_SECURITY - 1), "ada", 4096), ErrorCode::UnsupportedVersion);
}

#[test]
fn a_token_is_renewed_by_its_people_until_its_last_day() {
    let fixed = ConfigMap::from([("delegation.token.secret.key".to_owned(), "key".to_owned())]);
    let settings = &TokenSettings::of(ListenerSettings::fixed(&fixed, "")).unwrap();
    let by = |requester, ms| TokenContext { settings, requester, now: Timestamp(ms) };
    let controller = &mut controller(FORMAT_SECURITY);
    apply(controller, |controller| {
        controller.plan_create_token(by("User:a", 0), "id", "User:a".into(), vec!["User:b".into()], 1000)
    })
    .unwrap();
    for (who, ms, change, expires) in [
        ("User:c", 1, TokenChange::Expire(-1), Err(ErrorCode::DelegationTokenOwnerMismatch)),
        ("User:b", 1, TokenChange::Expire(10), Ok(11)),
        ("User:b", 5, TokenChange::Renew(i64::MAX), Ok(1000)),
        ("User:a", 1000, TokenChange::Renew(1), Err(ErrorCode::DelegationTokenExpired)),
        ("User:a", 1000, TokenChange::Expire(-1), Ok(1000)),
        ("User:a", 1000, TokenChange::Expire(-1), Err(ErrorCode::DelegationTokenNotFound)),
    ] {
        assert_eq!(
            apply(controller, |controller| controller.plan_change_token(
                by(who, ms),
                &settings.hmac("id"),
                change
            )),
            expires.map(Timestamp)
        );
    }
}

#[test]
fn jaas_is_read_as_java_reads_it_and_errors_keep_passwords() {
    let file = "Client { a.B required x=1; };\n// the users\nKafkaServer {\r\n a.B REQUIRED /* two */ user_a = 'p;}' user_b=\"q\\\"//\";\n};";
    let options = jaas::options(jaas::section(file, "KafkaServer").unwrap().unwrap()).unwrap();
    assert_eq!(Vec::from_iter(options.values()), ["p;}", "q\"//"]);
    for wrong in [
        "user_a=\"hunter2\";",
        "a.B required user_a=\"hunter2",
        "a.B required user_a hunter2;",
        "a.B required user_a=“hunter2”;",
    ] {
        assert!(!jaas::options(wrong).unwrap_err().contains("hunter2"));
    }
}

#[test]
fn each_placeholder_of_a_jaas_word_is_replaced() {
    let properties = ConfigMap::from([("a".to_owned(), "${b}".to_owned()), ("b".to_owned(), "2".to_owned())]);
    let expanded = jaas::expand("a.B required user_x=\"<${a}-${b}>\";", &properties).unwrap();
    assert_eq!(jaas::options(&expanded).unwrap()["user_x"], "<${b}-2>");
}

/// A test validator that accepts every bearer token and uses the token's text as the user name.
#[derive(Debug)]
struct Trusting;

impl sasl::BearerValidator for Trusting {
    fn has_keys(&self) -> bool {
        true
    }

    fn verify(&self, token: &str, _: Timestamp) -> Result<sasl::Claims, String> {
        Ok(sasl::Claims { user: token.to_owned(), expires: Timestamp(9), key: None })
    }
}

#[test]
fn a_bearer_token_logs_in_its_own_user_and_no_other() {
    let controller = controller(FORMAT_SECURITY);
    let log_in = |acts_as: &str| {
        let message = format!("n,{acts_as},\x01auth=Bearer ada\x01\x01");
        let realm = Realm { bearers: Some(&Trusting), ..realm(&controller) };
        Exchange::new(Mechanism::OAuthBearer).step(realm, message.as_bytes())
    };
    for acts_as in ["", "a=ada"] {
        let Ok(Step::Proven(proven)) = log_in(acts_as) else { panic!("{acts_as:?} is rejected") };
        assert_eq!((proven.principal.as_str(), proven.expires), ("User:ada", Some(Timestamp(9))));
    }
    assert!(!matches!(log_in("a=bob"), Ok(Step::Proven(_))));
}

/// KIP-684: a `SASL_SSL` listener ignores the global `ssl.client.auth`, and honours only the listener-prefixed
/// setting.
#[test]
fn a_sasl_listener_asks_for_certificates_only_by_its_own_setting() {
    let client_auth = |protocol: &str, setting: &str| {
        let map = ("listener.security.protocol.map".to_owned(), format!("OUT:{protocol}"));
        let fixed = ConfigMap::from([map, (setting.to_owned(), "required".to_owned())]);
        ListenerSettings::fixed(&fixed, "OUT").client_auth()
    };
    assert_eq!(client_auth("SSL", "ssl.client.auth"), ClientAuth::Required);
    assert_eq!(client_auth("SASL_SSL", "ssl.client.auth"), ClientAuth::None);
    assert_eq!(client_auth("SASL_SSL", "listener.name.out.ssl.client.auth"), ClientAuth::Required);
}

#[test]
fn a_cluster_keeps_at_most_ten_thousand_tokens_that_have_not_expired() {
    let fixed = ConfigMap::from([("delegation.token.secret.key".to_owned(), "key".to_owned())]);
    let settings = &TokenSettings::of(ListenerSettings::fixed(&fixed, "")).unwrap();
    let create = |controller: &Controller, ms| {
        let context = TokenContext { settings, requester: "User:a", now: Timestamp(ms) };
        controller.plan_create_token(context, "last", "User:a".into(), Vec::new(), 1000)
    };
    let mut controller = controller(FORMAT_SECURITY);
    let token = create(&controller, 0).response.unwrap();
    let record = |id: u32| Record::Security(SecurityRecord::Token(format!("{id:05}"), Some(token.clone())));
    controller.appended((1..10_000).map(record).collect());
    assert!(create(&controller, 0).response.is_ok());
    controller.appended(vec![record(10_000)]);
    assert_eq!(create(&controller, 0).response.err(), Some(ErrorCode::PolicyViolation));
    assert!(create(&controller, 1000).response.is_ok());
}

#[test]
fn a_filter_with_an_unknown_permission_is_refused() {
    const ANY: i8 = 1;
    let filter = |permission_type| {
        AclFilter::of_question(highwater_protocol::messages::DescribeAclsRequest {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type,
            ..Default::default()
        })
    };
    assert!(filter(ANY).is_ok());
    assert!(filter(99).is_err());
}
