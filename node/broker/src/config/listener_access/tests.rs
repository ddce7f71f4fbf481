//! Tests of the listener access table and of the peer listener's requirements.

use super::super::{ConfigLoader, NodeConfig};
use super::*;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use std::path::Path;

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const ENFORCEMENT_LEVELS: [Option<&str>; 7] =
    [None, None, None, Some("none"), Some("accepted"), Some("preferred"), Some("required")];
const ACCOUNT: &str =
    "sasl.enabled.mechanisms=PLAIN\nsasl.jaas.config=M required username=node password=pw user_ada=a;\n";

fn load(settings: &str) -> NodeConfig {
    let loader = ConfigLoader::new().properties(settings, Path::new("f")).expect("the syntax is valid");
    loader.finish().unwrap_or_else(|error| panic!("{error}, for:\n{settings}"))
}

/// A randomly generated combination of the settings that control access to a node's ports.
#[derive(Clone, Debug)]
struct AccessScenario {
    roles: &'static str,
    outside: &'static str,
    inside: &'static str,
    controller: &'static str,
    client_auth: &'static str,
    acls: &'static str,
    peer_tls: Option<&'static str>,
    peer_login: Option<&'static str>,
    has_peer_listener: bool,
    has_ui_password: bool,
}

prop_compose! {
    fn drawn()(
        roles in select(&["broker", "controller", "broker,controller"][..]),
        [outside, inside, controller] in prop::array::uniform3(select(&PROTOCOLS[..])),
        client_auth in select(&["none", "requested", "required"][..]),
        acls in select(&["", "", "super.users=User:ada", "super.users=User:ANONYMOUS", "allow.everyone.if.no.acl.found=true"][..]),
        [peer_tls, peer_login] in prop::array::uniform2(select(&ENFORCEMENT_LEVELS[..])),
        [has_peer_listener, has_ui_password] in any::<[bool; 2]>(),
    ) -> AccessScenario {
        AccessScenario { roles, outside, inside, controller, client_auth, acls, peer_tls, peer_login, has_peer_listener, has_ui_password }
    }
}

impl AccessScenario {
    fn settings(&self) -> String {
        let Self { roles, outside, inside, controller, client_auth, acls, .. } = self;
        let mut text = format!(
            "{ACCOUNT}process.roles={roles}\nlisteners=OUT://:1,IN://:2,CONTROLLER://:3\ninter.broker.listener.name=IN\n\
             listener.security.protocol.map=OUT:{outside},IN:{inside},CONTROLLER:{controller}\n\
             ssl.client.auth={client_auth}\nssl.keystore.location=keys\n{acls}\n"
        );
        let optional = [
            ("authorizer.class.name", (!acls.is_empty()).then_some("StandardAuthorizer")),
            (TLS, self.peer_tls),
            (LOGIN, self.peer_login),
            ("highwater.peer.listener", self.has_peer_listener.then_some(":4")),
            ("highwater.admin.password", self.has_ui_password.then_some("secret")),
        ];
        for (name, value) in optional {
            text.extend(value.map(|value| format!("{name}={value}\n")));
        }
        text
    }

    fn requires_authentication(&self, protocol: &str) -> bool {
        protocol.starts_with("SASL") || (protocol == "SSL" && self.client_auth == "required")
    }
}

proptest! {
    #![proptest_config(Config { cases: 400, rng_seed: RngSeed::Fixed(42), failure_persistence: None, ..Config::default() })]

    /// Checks that, if clients need authentication or ACLs are enabled, one warning names every port at which
    /// an anonymous caller can read records. The expected ports are derived from the requirements that the
    /// ports enforce, not from their rows in the `ListenerAccessTable`.
    #[test]
    fn open_ports_cause_a_warning_if_clients_are_restricted(drawn in drawn()) {
        let config = load(&drawn.settings());
        let ListenerAccessTable { nodes, ui_needs_password, .. } = &config.access;
        let listeners = if drawn.roles == "controller" { vec![] } else { vec![("OUT", drawn.outside), ("IN", drawn.inside)] };
        let acls_deny_anonymous = drawn.acls == "super.users=User:ada";
        let mut open = Vec::new();
        for (name, protocol) in &listeners {
            if !drawn.requires_authentication(protocol) && !acls_deny_anonymous {
                open.push(format!("listener {name} ("));
            }
        }
        let nodes_are_open = nodes.tls != EnforcementLevel::Required && nodes.login != EnforcementLevel::Required;
        if nodes_are_open {
            open.push("the listener for nodes (".to_owned());
        }
        let is_ui_open = !drawn.has_ui_password && !ui_needs_password;
        if is_ui_open {
            open.push("the web UI (".to_owned());
        }
        prop_assert_eq!(config.access.rows.iter().filter(|row| row.is_open).count(), open.len());

        let warnings = Vec::from_iter(config.warnings.iter().filter(|line| line.contains("unauthenticated clients can access")));
        prop_assert!(warnings.len() <= 1);
        let clients_are_limited = !drawn.acls.is_empty() || listeners.iter().any(|(_, protocol)| drawn.requires_authentication(protocol));
        if clients_are_limited {
            for port in &open {
                prop_assert!(warnings.iter().any(|line| line.contains(port)), "{port} is open: {warnings:?}");
            }
        }
        if open.is_empty() && nodes.controller_protocol.is_none() {
            prop_assert!(warnings.is_empty(), "all is closed: {warnings:?}");
        }
        // Only Highwater's two peer settings can open a peer listener that Kafka's settings secure.
        let kafka_requires_security = drawn.controller != "PLAINTEXT" || drawn.inside != "PLAINTEXT";
        if kafka_requires_security && drawn.peer_tls.is_none() && drawn.peer_login.is_none() {
            prop_assert!(!nodes_are_open);
        }
        // A controller's web UI must not bypass the security of its peer listener.
        prop_assert!(!(listeners.is_empty() && !nodes_are_open && is_ui_open));
    }
}

fn peer_access(roles: &str, map: &str, more: &str) -> PeerAccess {
    let settings = format!(
        "process.roles={roles}\nlisteners=IN://:2,CONTROLLER://:3\ninter.broker.listener.name=IN\n\
         listener.security.protocol.map={map}\n{more}"
    );
    load(&settings).access.nodes
}

#[test]
fn controller_without_keys_stays_plaintext_and_brokers_connect_accordingly() {
    let map = "IN:SSL,CONTROLLER:PLAINTEXT";
    assert!(!peer_access("controller", map, "").has_any_security());
    let broker = peer_access("broker", map, "");
    assert_eq!(
        (broker.tls, broker.controller_protocol),
        (EnforcementLevel::Required, Some(SecurityProtocol::default()))
    );
    assert_eq!(peer_access("broker", map, "highwater.peer.tls=required").controller_protocol, None);
    assert_eq!(peer_access("broker,controller", map, "").controller_protocol, None);
}

#[test]
fn without_an_account_peers_use_certificates_or_are_all_rejected() {
    let scram = "sasl.enabled.mechanisms=SCRAM-SHA-512";
    let with_tls = peer_access("broker,controller", "IN:SASL_SSL", scram);
    assert_eq!((with_tls.tls, with_tls.login), (EnforcementLevel::Required, EnforcementLevel::None));
    let without_tls = peer_access("broker,controller", "IN:SASL_PLAINTEXT", scram);
    assert_eq!((without_tls.login, without_tls.account), (EnforcementLevel::Required, None));
}
