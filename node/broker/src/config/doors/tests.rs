//! Tests of the listener access table and of the peer listener's requirements.

use super::super::{Loader, NodeConfig};
use super::*;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use std::path::Path;

const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const DEMANDS: [Option<&str>; 7] =
    [None, None, None, Some("none"), Some("accepted"), Some("preferred"), Some("required")];
const ACCOUNT: &str =
    "sasl.enabled.mechanisms=PLAIN\nsasl.jaas.config=M required username=node password=pw user_ada=a;\n";

fn load(settings: &str) -> NodeConfig {
    let loader = Loader::new().properties(settings, Path::new("f")).expect("the syntax is valid");
    loader.finish().unwrap_or_else(|error| panic!("{error}, for:\n{settings}"))
}

/// A randomly generated combination of the settings that control access to a node's ports.
#[derive(Clone, Debug)]
struct Drawn {
    roles: &'static str,
    outside: &'static str,
    inside: &'static str,
    controller: &'static str,
    client_auth: &'static str,
    acls: &'static str,
    peer_tls: Option<&'static str>,
    peer_login: Option<&'static str>,
    has_peer_listener: bool,
    has_page_password: bool,
}

prop_compose! {
    fn drawn()(
        roles in select(&["broker", "controller", "broker,controller"][..]),
        [outside, inside, controller] in prop::array::uniform3(select(&PROTOCOLS[..])),
        client_auth in select(&["none", "requested", "required"][..]),
        acls in select(&["", "", "super.users=User:ada", "super.users=User:ANONYMOUS", "allow.everyone.if.no.acl.found=true"][..]),
        [peer_tls, peer_login] in prop::array::uniform2(select(&DEMANDS[..])),
        [has_peer_listener, has_page_password] in any::<[bool; 2]>(),
    ) -> Drawn {
        Drawn { roles, outside, inside, controller, client_auth, acls, peer_tls, peer_login, has_peer_listener, has_page_password }
    }
}

impl Drawn {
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
            ("highwater.admin.password", self.has_page_password.then_some("secret")),
        ];
        for (name, value) in optional {
            text.extend(value.map(|value| format!("{name}={value}\n")));
        }
        text
    }

    fn asks(&self, protocol: &str) -> bool {
        protocol.starts_with("SASL") || (protocol == "SSL" && self.client_auth == "required")
    }
}

proptest! {
    #![proptest_config(Config { cases: 400, rng_seed: RngSeed::Fixed(42), failure_persistence: None, ..Config::default() })]

    /// The expected result is derived from the requirements that the ports enforce, not from their rows in the
    /// table.
    #[test]
    fn where_clients_need_a_login_no_port_gives_a_stranger_more_without_a_warning(drawn in drawn()) {
        let config = load(&drawn.settings());
        let Doors { nodes, page_needs_password, .. } = &config.doors;
        let listeners = if drawn.roles == "controller" { vec![] } else { vec![("OUT", drawn.outside), ("IN", drawn.inside)] };
        let acls_stop_strangers = drawn.acls == "super.users=User:ada";
        let mut open = Vec::new();
        for (name, protocol) in &listeners {
            if !drawn.asks(protocol) && !acls_stop_strangers {
                open.push(format!("listener {name} ("));
            }
        }
        let nodes_are_open = nodes.tls != Demand::Required && nodes.login != Demand::Required;
        if nodes_are_open {
            open.push("the listener for nodes (".to_owned());
        }
        let page_is_open = !drawn.has_page_password && !page_needs_password;
        if page_is_open {
            open.push("the page (".to_owned());
        }
        prop_assert_eq!(config.doors.rows.iter().filter(|door| door.is_open).count(), open.len());

        let warnings = Vec::from_iter(config.warnings.iter().filter(|line| line.contains("a stranger")));
        prop_assert!(warnings.len() <= 1);
        let clients_are_limited = !drawn.acls.is_empty() || listeners.iter().any(|(_, protocol)| drawn.asks(protocol));
        if clients_are_limited {
            for port in &open {
                prop_assert!(warnings.iter().any(|line| line.contains(port)), "{port} is open: {warnings:?}");
            }
        }
        if open.is_empty() && nodes.of_controllers.is_none() {
            prop_assert!(warnings.is_empty(), "all is closed: {warnings:?}");
        }
        // Only Highwater's two peer settings can open a peer listener that Kafka's settings secure.
        let kafka_closes = drawn.controller != "PLAINTEXT" || drawn.inside != "PLAINTEXT";
        if kafka_closes && drawn.peer_tls.is_none() && drawn.peer_login.is_none() {
            prop_assert!(!nodes_are_open);
        }
        // A controller's web UI must not bypass the security of its peer listener.
        prop_assert!(!(listeners.is_empty() && !nodes_are_open && page_is_open));
    }
}

fn node_door(roles: &str, map: &str, more: &str) -> NodeDoor {
    let settings = format!(
        "process.roles={roles}\nlisteners=IN://:2,CONTROLLER://:3\ninter.broker.listener.name=IN\n\
         listener.security.protocol.map={map}\n{more}"
    );
    load(&settings).doors.nodes
}

#[test]
fn a_controller_without_keys_stays_plain_and_its_brokers_know() {
    let map = "IN:SSL,CONTROLLER:PLAINTEXT";
    assert!(!node_door("controller", map, "").has_any_demand());
    let broker = node_door("broker", map, "");
    assert_eq!((broker.tls, broker.of_controllers), (Demand::Required, Some(SecurityProtocol::default())));
    assert_eq!(node_door("broker", map, "highwater.peer.tls=required").of_controllers, None);
    assert_eq!(node_door("broker,controller", map, "").of_controllers, None);
}

#[test]
fn without_an_account_certificates_close_the_door_or_nobody_gets_in() {
    let scram = "sasl.enabled.mechanisms=SCRAM-SHA-512";
    let with_tls = node_door("broker,controller", "IN:SASL_SSL", scram);
    assert_eq!((with_tls.tls, with_tls.login), (Demand::Required, Demand::None));
    let without_tls = node_door("broker,controller", "IN:SASL_PLAINTEXT", scram);
    assert_eq!((without_tls.login, without_tls.account), (Demand::Required, None));
}
