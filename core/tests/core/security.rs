//! Tests ACLs, SASL authentication and delegation tokens without a broker.

use highwater_core::config::ConfigMap;
use highwater_core::metadata::{
    Controller, FORMAT_FEATURE, FORMAT_SECURITY, MetadataImage, Plan, Record, TokenContext, TokenExpiryChange,
};
use highwater_core::security::Operation::{All, Describe, Read, Write};
use highwater_core::security::PatternType::{Literal, Prefixed};
use highwater_core::security::Permission::{Allow, Deny};
use highwater_core::security::sasl::{AuthenticationContext, Mechanism, SaslExchange, SaslFailure, SaslStep};
use highwater_core::security::scram::{ClientFirstMessage, Hash};
use highwater_core::security::*;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;

const ADA: AclSubject<'_> =
    AclSubject { principal: "User:ada", host: std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 2, 3)) };

fn rule(permission: Permission, operation: Operation, pattern: PatternType, name: &str) -> Acl {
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

fn acls_from(rules: &[Acl]) -> Acls {
    let mut acls = Acls::default();
    rules.iter().for_each(|acl| acls.set(acl, true));
    acls
}

fn allows(rules: &[Acl], operation: Operation) -> bool {
    Authorizer::default().decide(&acls_from(rules), ADA, operation, Resource::topic("orders")).is_allowed()
}

#[test]
fn a_default_dead_letter_topic_is_never_more_accessible_than_its_source() {
    const LETTERS: &str = "dlq.billing--from.orders";
    const LETTERS_OF_LETTERS: &str = "dlq.repair--from.dlq.billing--from.orders";
    const LETTERS_OF_LONG_NAME: &str = "dlq.billing--from.";
    let settings =
        [("authorizer.class.name", "StandardAuthorizer"), ("allow.everyone.if.no.acl.found", "true")];
    let settings: ConfigMap = settings.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let (closed, open) = (Authorizer::default(), Authorizer::from_config(&settings).expect("an authorizer"));
    let everything = rule(Allow, All, Literal, WILDCARD);
    let all_letters = rule(Allow, All, Prefixed, "dlq.");
    let source = rule(Allow, Read, Literal, "orders");
    let source_of_bob = Acl { principal: "User:bob".to_owned(), ..source.clone() };
    let cases = [
        (&closed, vec![all_letters.clone(), source.clone()], Read, true),
        (&closed, vec![all_letters.clone(), source.clone()], Write, false),
        (&closed, vec![all_letters], Read, false),
        (&closed, vec![source], Read, false),
        (&closed, vec![everything.clone()], Read, true),
        (&closed, vec![everything, rule(Deny, Read, Prefixed, "ord")], Read, false),
        (&open, vec![], Read, true),
        (&open, vec![source_of_bob], Read, false),
    ];
    for (authorizer, rules, operation, expected) in cases {
        let acls = acls_from(&rules);
        let allows = |name| authorizer.decide(&acls, ADA, operation, Resource::topic(name)).is_allowed();
        let allowed = [LETTERS, LETTERS_OF_LETTERS, LETTERS_OF_LONG_NAME].map(allows);
        assert_eq!(allowed, [expected, expected, false], "{operation:?} with {rules:?}");
    }
}

fn controller(level: i16) -> Controller {
    Controller::new(
        MetadataImage::default().replayed(&[Record::Feature { name: FORMAT_FEATURE.to_owned(), level }]),
    )
}

/// Calls `plan` to decide a request, applies the resulting metadata records to `controller`, and returns the
/// response. Asserts that the changes survive record encoding, a snapshot round trip, and a replay of the
/// difference between the old and new image.
fn apply<R>(controller: &mut Controller, plan: impl FnOnce(&Controller) -> Plan<R>) -> R {
    let (before, Plan { records, response }) = (controller.latest().clone(), plan(controller));
    controller.on_appended(records.iter().map(|record| Record::decode(&record.encode()).unwrap()).collect());
    let after = controller.latest();
    assert_eq!(MetadataImage::restore(&after.snapshot(), after.offset()), *after);
    assert_eq!(before.replayed(&after.changes_since(&before)).security(), after.security());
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

fn authentication_context(controller: &Controller) -> AuthenticationContext<'_> {
    AuthenticationContext {
        settings: ListenerSettings::from_static_config(const { &ConfigMap::new() }, ""),
        security: controller.latest().security(),
        bearer_validator: None,
        now: Timestamp(0),
        nonce: "S",
    }
}

fn scram(controller: &Controller, first: &str, password: &str) -> (String, Result<SaslStep, SaslFailure>) {
    let mut exchange = SaslExchange::new(Mechanism::Scram(Hash::Sha256));
    let Ok(SaslStep::Challenge(challenge)) =
        exchange.step(authentication_context(controller), first.as_bytes())
    else {
        panic!("{first} is rejected")
    };
    let (last, _) =
        ClientFirstMessage::parse(first).unwrap().prove(Hash::Sha256, &password.into(), &challenge).unwrap();
    (challenge, exchange.step(authentication_context(controller), last.as_bytes()))
}

#[test]
fn deny_rules_win_and_only_allow_rules_imply_other_operations() {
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
fn a_prefixed_star_matches_nothing_and_gets_a_warning() {
    let star = rule(Allow, All, Prefixed, "*");
    assert!(star.warning().is_some() && !allows(&[star], Read));
}

#[test]
fn a_host_is_an_address_or_a_network() {
    let allows_host =
        |host: &str| allows(&[Acl { host: host.to_owned(), ..rule(Allow, Read, Literal, "*") }], Read);
    assert_eq!(
        ["10.1.2.3", "10.0.0.0/15", "10.0.0.0/16", "10.1.2.4", "10.1.2.3/33", "localhost"].map(allows_host),
        [true, true, false, false, false, false]
    );
}

/// An idempotent producer needs write permission on at least one topic name that no deny rule covers
/// (redpanda#2280).
#[test]
fn an_idempotent_producer_needs_one_topic_that_no_denial_covers() {
    let allows_despite = |denial| {
        Authorizer::default()
            .can_write_any_topic(&acls_from(&[rule(Allow, Write, Prefixed, "ord"), denial]), ADA)
    };
    assert!(
        allows_despite(rule(Deny, Write, Literal, "ord"))
            && !allows_despite(rule(Deny, All, Prefixed, "o"))
            && !allows_despite(rule(Deny, Write, Literal, "*"))
    );
}

#[test]
fn acls_need_their_format_level_have_a_stable_encoding_and_are_deleted_by_filter() {
    let rules = [rule(Allow, Read, Prefixed, "o"), rule(Deny, Write, Literal, "x")];
    let create = |controller: &Controller| {
        controller
            .plan_create_acls(CreateAclsRequest { creations: rules.iter().map(Acl::to_creation).collect() })
    };
    assert_eq!(create(&controller(FORMAT_SECURITY - 1)).records, []);
    let controller = &mut controller(FORMAT_SECURITY);
    assert_eq!(create(controller).records[1].encode(), b"\x01\x0d\0\0\x01\x01o\x08User:ada\x01*\x01\x01\x01");
    apply(controller, create);
    let matching = DeleteAclsFilter {
        pattern_type_filter: 2,
        resource_name_filter: Some("orders".to_owned()),
        ..AclFilter::delete_exactly(&rules[0])
    };
    apply(controller, |controller| {
        controller.plan_delete_acls(DeleteAclsRequest { filters: vec![matching] })
    });
    assert_eq!(*controller.latest().security().acls, acls_from(&rules[1..]));
}

/// Checks the SCRAM-SHA-256 computation against the example in RFC 7677.
#[test]
fn scram_matches_the_rfc_example() {
    let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    let (last, server_final) = ClientFirstMessage::new("user", false, "rOprNGfwEbeRWgbNEkqO".to_owned())
        .prove(Hash::Sha256, &"pencil".into(), challenge)
        .unwrap();
    assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
    assert_eq!(server_final, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
}

/// A SCRAM exchange must not reveal whether a user exists. The known user's first message also contains an
/// extension, which must be accepted (redpanda#28147).
#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    let controller = &mut controller(FORMAT_SECURITY);
    assert_eq!(add_user(controller, "a,d=a", 5000), ErrorCode::None);
    let (known, unknown) = ("n,,n=a=2Cd=3Da,r=C,tenant=7", "n,,n=eve,r=C");
    assert!(
        matches!(scram(controller, known, "pw").1, Ok(SaslStep::Authenticated(proven)) if proven.principal == "User:a,d=a")
    );
    let [(real_challenge, wrong_password), (decoy_challenge, unknown_user)] =
        [known, unknown].map(|first| scram(controller, first, "guess"));
    assert_eq!(
        (real_challenge.len(), wrong_password.unwrap_err().client_message),
        (decoy_challenge.len(), unknown_user.unwrap_err().client_message)
    );
    assert!(
        decoy_challenge.ends_with("i=5000")
            && decoy_challenge == scram(controller, unknown, "").0
            && decoy_challenge != scram(controller, "n,,n=mal,r=C", "").0
    );
}

/// Every SASL mechanism returns an error for a malformed first message (redpanda#11349).
#[test]
fn a_malformed_message_is_rejected() {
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
            SaslExchange::new(mechanism).step(authentication_context(controller), message).unwrap_err();
        }
    }
}

/// The controller rejects SCRAM credentials with an unusable user name or an iteration count out of range
/// (redpanda#9567).
#[test]
fn a_user_that_could_not_authenticate_safely_is_not_created() {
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
fn the_owner_and_renewers_can_renew_a_token_up_to_its_maximum_lifetime() {
    let fixed = ConfigMap::from([("delegation.token.secret.key".to_owned(), "key".to_owned())]);
    let settings = &TokenSettings::from_settings(ListenerSettings::from_static_config(&fixed, "")).unwrap();
    let context = |requester, ms| TokenContext { settings, requester, now: Timestamp(ms) };
    let controller = &mut controller(FORMAT_SECURITY);
    apply(controller, |controller| {
        controller.plan_create_token(context("User:a", 0), "id", "User:a".into(), vec!["User:b".into()], 1000)
    })
    .unwrap();
    for (principal, ms, change, expires) in [
        ("User:c", 1, TokenExpiryChange::Expire(-1), Err(ErrorCode::DelegationTokenOwnerMismatch)),
        ("User:b", 1, TokenExpiryChange::Expire(10), Ok(11)),
        ("User:b", 5, TokenExpiryChange::Renew(i64::MAX), Ok(1000)),
        ("User:a", 1000, TokenExpiryChange::Renew(1), Err(ErrorCode::DelegationTokenExpired)),
        ("User:a", 1000, TokenExpiryChange::Expire(-1), Ok(1000)),
        ("User:a", 1000, TokenExpiryChange::Expire(-1), Err(ErrorCode::DelegationTokenNotFound)),
    ] {
        assert_eq!(
            apply(controller, |controller| controller.plan_change_token(
                context(principal, ms),
                &settings.hmac("id"),
                change
            )),
            expires.map(Timestamp)
        );
    }
}

#[test]
fn jaas_is_parsed_as_in_java_and_errors_do_not_leak_passwords() {
    let file = "Client { a.B required x=1; };\n// the users\nKafkaServer {\r\n a.B REQUIRED /* two */ user_a = 'p;}' user_b=\"q\\\"//\";\n};";
    let options = jaas::options(jaas::section(file, "KafkaServer").unwrap().unwrap()).unwrap();
    assert_eq!(Vec::from_iter(options.values()), ["p;}", "q\"//"]);
    for malformed in [
        "user_a=\"hunter2\";",
        "a.B required user_a=\"hunter2",
        "a.B required user_a hunter2;",
        "a.B required user_a=“hunter2”;",
    ] {
        assert!(!jaas::options(malformed).unwrap_err().to_string().contains("hunter2"));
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
struct AcceptAllValidator;

impl sasl::BearerValidator for AcceptAllValidator {
    fn has_keys(&self) -> bool {
        true
    }

    fn verify(&self, token: &str, _: Timestamp) -> Result<sasl::OAuthClaims, sasl::TokenRejection> {
        Ok(sasl::OAuthClaims {
            user: token.to_owned(),
            expires: Timestamp(9),
            key: None,
            signing_key: sasl::SigningKeyId(0),
        })
    }
}

#[test]
fn a_bearer_token_authenticates_only_its_own_user() {
    let controller = controller(FORMAT_SECURITY);
    let authenticate = |authzid: &str| {
        let message = format!("n,{authzid},\x01auth=Bearer ada\x01\x01");
        let context = AuthenticationContext {
            bearer_validator: Some(&AcceptAllValidator),
            ..authentication_context(&controller)
        };
        SaslExchange::new(Mechanism::OAuthBearer).step(context, message.as_bytes())
    };
    for authzid in ["", "a=ada"] {
        let Ok(SaslStep::Authenticated(proven)) = authenticate(authzid) else {
            panic!("{authzid:?} is rejected")
        };
        assert_eq!((proven.principal.as_str(), proven.expires), ("User:ada", Some(Timestamp(9))));
    }
    assert!(!matches!(authenticate("a=bob"), Ok(SaslStep::Authenticated(_))));
}

/// KIP-684: a `SASL_SSL` listener ignores the global `ssl.client.auth`, and honours only the listener-prefixed
/// setting.
#[test]
fn a_sasl_listener_requires_certificates_only_through_its_own_setting() {
    let client_auth = |protocol: &str, setting: &str| {
        let map = ("listener.security.protocol.map".to_owned(), format!("OUT:{protocol}"));
        let fixed = ConfigMap::from([map, (setting.to_owned(), "required".to_owned())]);
        ListenerSettings::from_static_config(&fixed, "OUT").client_auth()
    };
    assert_eq!(client_auth("SSL", "ssl.client.auth"), ClientAuth::Required);
    assert_eq!(client_auth("SASL_SSL", "ssl.client.auth"), ClientAuth::None);
    assert_eq!(client_auth("SASL_SSL", "listener.name.out.ssl.client.auth"), ClientAuth::Required);
}

#[test]
fn a_cluster_stores_at_most_ten_thousand_unexpired_tokens() {
    let fixed = ConfigMap::from([("delegation.token.secret.key".to_owned(), "key".to_owned())]);
    let settings = &TokenSettings::from_settings(ListenerSettings::from_static_config(&fixed, "")).unwrap();
    let create = |controller: &Controller, ms| {
        let context = TokenContext { settings, requester: "User:a", now: Timestamp(ms) };
        controller.plan_create_token(context, "last", "User:a".into(), Vec::new(), 1000)
    };
    let mut controller = controller(FORMAT_SECURITY);
    let token = create(&controller, 0).response.unwrap();
    let record = |id: u32| Record::Security(SecurityRecord::Token(format!("{id:05}"), Some(token.clone())));
    controller.on_appended((1..10_000).map(record).collect());
    assert!(create(&controller, 0).response.is_ok());
    controller.on_appended(vec![record(10_000)]);
    assert_eq!(create(&controller, 0).response.err(), Some(ErrorCode::PolicyViolation));
    assert!(create(&controller, 1000).response.is_ok());
}

#[test]
fn a_filter_with_an_unknown_permission_is_rejected() {
    const ANY: i8 = 1;
    let filter = |permission_type| {
        AclFilter::from_describe_request(highwater_protocol::messages::DescribeAclsRequest {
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
