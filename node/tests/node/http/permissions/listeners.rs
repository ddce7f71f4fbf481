//! The HTTP port fails closed, whatever the other listeners and brokers are.

use super::*;
use crate::broker::harness::http_get_with_host;
use crate::launcher::program;
use crate::ports::stable_addresses;

const OWN_USERS: &str = "listener.name.http.plain.sasl.jaas.config=M required user_app=app-pw;";

/// Returns the status that a local browser gets from the web UI without a password.
fn web_ui_status(broker: &Broker) -> u16 {
    let address = broker.ready_value("admin").unwrap();
    http_get_with_host(address.parse().unwrap(), address, "/api/topics").0
}

fn plaintext_node() -> Serve {
    Serve::ephemeral().args(["--http", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--schemas", "127.0.0.1:0"])
}

#[test]
fn own_sasl_settings_replace_those_of_the_client_listeners() {
    for node in [plaintext_node().set("listener.name.http.sasl.enabled.mechanisms=PLAIN"), serve()] {
        let broker = node.set(OWN_USERS).start();
        let callers = [http(&broker, "app"), http(&broker, "root"), anonymous(&broker)];
        assert_eq!(callers.map(|caller| caller.get("/topics").status), [200, 401, 401]);
    }
}

#[test]
fn incomplete_sasl_settings_close_the_port() {
    let broker = plaintext_node().set(OWN_USERS).start();
    broker.wait_for_log("the HTTP port admits nobody");
    assert_eq!(broker.admin_get("/readyz/http").0, 503);
    assert_eq!(
        [http(&broker, "app"), anonymous(&broker)].map(|caller| caller.get("/topics").status),
        [401, 401]
    );
}

#[test]
fn an_open_port_refuses_tokens_and_ignores_passwords() {
    let broker = plaintext_node().start();
    assert_eq!(anonymous(&broker).bearer("a.b.c").get("/topics").status, 401);
    assert_eq!(anonymous(&broker).get("/topics/t/events?access_token=a.b.c").status, 401);
    assert_eq!(http(&broker, "proxy").get("/topics").status, 200);
}

#[test]
fn an_ineffective_dynamic_setting_is_logged() {
    let broker = plaintext_node().start();
    broker.command("config set --broker 1 listener.name.other.sasl.enabled.mechanisms=SCRAM-SHA-512");
    broker.wait_for_log("listener.name.other.sasl.enabled.mechanisms has no effect");
}

#[test]
fn an_inapplicable_dynamic_setting_is_refused() {
    let broker = plaintext_node().set("listener.name.http.sasl.enabled.mechanisms=SCRAM-SHA-512").start();
    for (setting, reason) in [
        ("schemas.sasl.enabled.mechanisms=SCRAM-SHA-512", "without SASL of its own"),
        ("http.sasl.enabled.mechanisms=PLAIN", "PLAIN has no users"),
        ("http.sasl.enabled.mechanisms=OAUTHBEARER", "without OAUTHBEARER"),
        ("http.ssl.client.auth=required", "has no TLS"),
    ] {
        let args = format!("config set --broker 1 listener.name.{setting} -b {}", broker.address());
        let output = program().args(args.split(' ')).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
    }
}

#[test]
fn open_ports_close_when_a_secured_broker_joins() {
    let [voter] = stable_addresses();
    let node = || plaintext_node().set(&format!("controller.quorum.voters=1@{voter}"));
    let open = node().args(["--peer-listen", &voter]).set("highwater.http.stream.heartbeat.ms=200").start();
    open.command("topic create t --partitions 1");
    let mut events = anonymous(&open).events("/topics/t/events");
    let _secured = node()
        .args(["--node-id", "2", "--peer-listen", "127.0.0.1:0"])
        .set("process.roles=broker")
        .set("listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms=SCRAM-SHA-512")
        .set("highwater.peer.login=none")
        .start();
    open.wait_for_log("the HTTP port refuses anonymous callers, because broker 2 requires authentication");
    assert_eq!(next_value(&mut events), Err(500), "the error code of status 503 is 500xx");
    assert_eq!(post(&anonymous(&open), "t", &json!([{ "value": 1 }])).status, 503);
    assert_eq!(instance(&anonymous(&open), "g").unwrap_err().status, 503);
    assert!(
        Http::at(open.ready_value("schemas").unwrap())
            .get("/subjects")
            .message()
            .contains("broker 2 requires")
    );
    assert_eq!(open.admin_get("/readyz/http").0, 503);
    assert_eq!(web_ui_status(&open), 403);
}

#[test]
fn a_node_without_an_authorizer_closes_its_ports_once_acls_restrict_anonymous_callers() {
    let [voter] = stable_addresses();
    let node = || plaintext_node().set(&format!("controller.quorum.voters=1@{voter}"));
    let open = node().args(["--peer-listen", &voter]).start();
    let with_acls = |id| {
        node()
            .args(["--node-id", id, "--peer-listen", "127.0.0.1:0"])
            .set("process.roles=broker")
            .set("authorizer.class.name=StandardAuthorizer")
    };
    let registry = Http::at(open.ready_value("schemas").unwrap());
    let statuses = || (registry.get("/subjects").status, web_ui_status(&open));

    with_acls("2").set("super.users=User:ANONYMOUS").start().stop_cleanly();
    with_acls("3").set("allow.everyone.if.no.acl.found=true").start().stop_cleanly();
    assert_eq!(statuses(), (200, 200));

    let strict = with_acls("4").start();
    open.wait_for_log("refuses anonymous callers, because broker 4 checks ACLs");
    assert_eq!(statuses(), (500, 403));
    strict.stop_cleanly();
    assert_eq!(statuses(), (500, 403));
    assert_eq!(anonymous(&open).get("/topics").status, 503);
}

#[test]
fn a_registry_without_an_authorizer_refuses_direct_and_forwarded_users() {
    let [voter] = stable_addresses();
    let node = || {
        plaintext_node()
            .set(&format!("controller.quorum.voters=1@{voter}"))
            .set("listener.name.schemas.sasl.enabled.mechanisms=PLAIN")
            .set("listener.name.schemas.plain.sasl.jaas.config=M required user_app=app-pw;")
    };
    let with_acls = |id| {
        node()
            .args(["--node-id", id, "--peer-listen", "127.0.0.1:0"])
            .set("process.roles=broker")
            .set("authorizer.class.name=StandardAuthorizer")
    };
    let register = |broker: &Broker| {
        let registry = Http::at(broker.ready_value("schemas").unwrap()).basic("app", "app-pw");
        registry.post("/subjects/t-value/versions", "application/json", r#"{"schema": "\"int\""}"#)
    };
    let leader = node().args(["--peer-listen", &voter]).start();
    register(&leader).ok();

    let transitional = with_acls("2").set("super.users=User:ANONYMOUS;User:app").start();
    register(&transitional).ok();

    let strict = with_acls("3").start();
    for reply in [&leader, &strict].map(register) {
        assert_eq!(reply.status, 500);
        assert!(reply.message().starts_with("Node 1 refuses schema requests, because broker 3 checks ACLs"));
    }
}
