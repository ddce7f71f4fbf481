//! Tests that load realistic configurations and check the resulting values, warnings and errors.

use super::*;
use highwater_core::config::TOPIC;
use std::path::Path;

const FILE: &str = "/etc/server.properties";

fn properties(text: &str) -> ConfigLoader {
    ConfigLoader::new().properties(text, Path::new(FILE)).expect("the syntax is valid")
}

fn error(loader: ConfigLoader) -> String {
    loader.finish().expect_err("the configuration is invalid").to_string()
}

#[test]
fn empty_configuration_uses_defaults() {
    let config = ConfigLoader::new().finish().expect("defaults are valid");
    assert_eq!(config.node_id, BrokerId(1));
    assert_eq!(config.data_dir, PathBuf::from("./highwater-data"));
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.listeners[0].bind.to_string(), "127.0.0.1:9092");
    assert_eq!((config.admin, config.warnings), (AdminListener::Default, Vec::new()));
    assert_eq!(config.peer.to_string(), "127.0.0.1:0", "the peer listener is on loopback by default");
    assert_eq!(config.peer_advertised, None);
}

#[test]
fn settings_without_effect_cause_warnings() {
    let loader = ConfigLoader::new()
        .set_argument("queued.max.requests=100")
        .set_argument("listener.name.plaintext.max.connections=7")
        .set_argument("listener.name.plaintext.num.partitions=3");
    let config = loader.finish().expect("all of it is valid");
    let [first, second] = config.warnings.as_slice() else { panic!("{:?}", config.warnings) };
    assert!(first.contains("num.partitions has no effect for a single listener"), "{first}");
    assert!(second.contains("queued.max.requests is accepted, but has no effect yet"), "{second}");
    assert_eq!(config.broker.listener_limits["PLAINTEXT"].connections_max, Some(7));
}

#[test]
fn kafka_default_server_properties_are_accepted() {
    let config = properties(
        "process.roles=broker,controller\nnode.id=3\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT\n\
         advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL\n\
         num.network.threads=3\nnum.io.threads=8\nsocket.send.buffer.bytes=102400\n\
         log.dirs=/tmp/kraft-combined-logs\nnum.partitions=1\nnum.recovery.threads.per.data.dir=1\n\
         offsets.topic.replication.factor=1\ntransaction.state.log.min.isr=1\nlog.retention.hours=168\n\
         log.segment.bytes=1073741824\nlog.retention.check.interval.ms=300000\n",
    )
    .finish()
    .expect("Kafka accepts this file");
    assert_eq!(config.node_id, BrokerId(3));
    assert_eq!(config.listeners.len(), 1, "the controller listener is not a client listener");
    assert_eq!(config.peer.to_string(), ":9093", "the controller listener is the peer listener");
    assert_eq!(config.peer_advertised.map(|address| address.to_string()).as_deref(), Some("localhost:9093"));
    assert_eq!(config.bootstrap_servers, [], "the node's own address is omitted");
    assert!(!config.warnings.iter().any(|line| line.contains("controller.quorum")), "{:?}", config.warnings);
    assert_eq!(config.data_dir, PathBuf::from("/tmp/kraft-combined-logs"));
    let [warning] = config.warnings.as_slice() else {
        panic!("expected a single warning: {:?}", config.warnings)
    };
    assert!(warning.contains("settings are accepted, but have no effect yet: "), "{warning}");
    assert!(warning.contains("num.network.threads, num.recovery.threads.per.data.dir"), "{warning}");
    assert_eq!(config.fixed.get("broker.id").map(String::as_str), Some("3"));
}

#[test]
fn process_roles_are_parsed() {
    let roles = |text: &str| properties(text).finish().map(|config| (config.roles, config.listeners.len()));
    let both = Roles { broker: true, controller: true };
    assert_eq!(roles(""), Ok((both, 1)));
    assert_eq!(roles("process.roles=controller,broker"), Ok((both, 1)));
    assert_eq!(roles("process.roles=broker"), Ok((Roles { broker: true, controller: false }, 1)));
    let controller_only =
        "process.roles=controller\nlisteners=CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER";
    let controller = Roles { broker: false, controller: true };
    assert_eq!(roles(controller_only), Ok((controller, 0)), "a controller needs no client listener");
    assert!(roles("process.roles=leader").is_err());
}

#[test]
fn later_source_takes_precedence() {
    let variables = [("HIGHWATER_NUM_PARTITIONS", "3"), ("HIGHWATER_LOG_RETENTION_MS", "7"), ("HOME", "/")];
    let config = properties("num.partitions=2\nlog.retention.ms=5\nauto.create.topics.enable=FALSE")
        .environment(variables.map(|(k, v)| (k.to_owned(), v.to_owned())), &[])
        .set_argument("num.partitions=4")
        .flag("--node-id", "node.id", "9")
        .finish()
        .expect("it is valid");
    assert_eq!((config.broker.num_partitions, config.node_id), (4, BrokerId(9)));
    assert!(!config.broker.auto_create_topics);
    let source = |name| explain(&config).into_iter().find(|e| e.name == name).map(|e| (e.value, e.source));
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(source("num.partitions"), Some((text("4"), "--set".to_owned())));
    assert_eq!(source("log.retention.ms"), Some((text("7"), "$HIGHWATER_LOG_RETENTION_MS".to_owned())));
    assert_eq!(source("auto.create.topics.enable"), Some((text("false"), format!("{FILE}:3"))));
    assert_eq!(source("log.segment.bytes"), Some((text("1073741824"), "default".to_owned())));
}

#[test]
fn unknown_names_are_warnings_in_properties_and_errors_elsewhere() {
    let config = properties("num.partition=2\nmy.plugin.setting=x\nretention.ms=5\nnode.id=1")
        .finish()
        .expect("as Kafka");
    assert_eq!(
        config.warnings,
        [
            format!(
                "{FILE}:1: Unknown broker config name: num.partition (did you mean num.partitions?); it has no effect"
            ),
            format!("{FILE}:2: Unknown broker config name: my.plugin.setting; it has no effect"),
            format!(
                "{FILE}:3: retention.ms is a setting of topics; the broker's default for it is log.retention.ms; it has no effect"
            ),
        ]
    );
    assert_eq!(
        error(
            ConfigLoader::new().toml("num.partition = 2", Path::new("c.toml")).expect("the syntax is right")
        ),
        "c.toml: Unknown broker config name: num.partition (did you mean num.partitions?)"
    );
    assert_eq!(
        error(ConfigLoader::new().set_argument("num.partition=2")),
        "--set: Unknown broker config name: num.partition (did you mean num.partitions?)"
    );
    let variables = [("HIGHWATER_NUM_PARTITION".to_owned(), "2".to_owned())];
    let config = ConfigLoader::new().environment(variables.clone(), &[]).finish().expect("a warning");
    assert_eq!(config.warnings.len(), 1);
    let config =
        ConfigLoader::new().environment(variables, &["HIGHWATER_NUM_PARTITION"]).finish().expect("valid");
    assert_eq!(config.warnings.len(), 0);
}

#[test]
fn all_errors_are_reported_together() {
    let loader =
        properties("num.partitions=0\nlog.retention.ms=0\nbroker.id=5\nnode.id=6\nlisteners=OTHER://:1");
    assert_eq!(
        error(loader),
        format!(
            "{FILE}:1: num.partitions=0 is not valid: the minimum is 1\n\
             node.id is 6, but broker.id is 5: both are the id of this node\n\
             listener.security.protocol.map has no protocol for listener OTHER; OTHER:PLAINTEXT is one\n\
             log.retention.ms takes 1 and more, or -1 to keep records for ever"
        )
    );
}

#[test]
fn peer_listener_is_parsed_and_validated() {
    let config =
        properties("highwater.peer.listener=0.0.0.0:9192\nhighwater.peer.advertised.listener=b1:9192")
            .flag("--peer-listen", "highwater.peer.listener", "[::1]:7")
            .finish()
            .expect("it is valid");
    assert_eq!(config.peer.to_string(), "[::1]:7");
    assert_eq!(config.peer_advertised.map(|address| address.to_string()).as_deref(), Some("b1:9192"));
    let invalid = error(properties("highwater.peer.listener=nowhere"));
    assert_eq!(invalid, "highwater.peer.listener: 'nowhere' is not HOST:PORT");
    assert_eq!(error(properties("highwater.peer.listener=")), "highwater.peer.listener must not be empty");
}

#[test]
fn unsupported_authorizer_is_an_error() {
    let rejection = error(properties("authorizer.class.name=com.example.OwnAuthorizer"));
    assert!(rejection.contains("authorizer.class.name"), "{rejection}");
}

#[test]
fn listen_and_advertise_flags_set_the_client_listener() {
    let config = properties("listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://b:1")
        .listen("[::1]:0")
        .finish()
        .expect("it is valid");
    assert_eq!(config.listeners[0].bind.to_string(), "[::1]:0");
    assert_eq!(config.listeners[0].advertised, None);
    assert_eq!(config.fixed.get("advertised.listeners"), None, "it is described as not set");
    let config = ConfigLoader::new().listen("0.0.0.0:9").advertise("b:8").finish().expect("it is valid");
    assert_eq!(config.listeners[0].advertised.as_ref().map(ToString::to_string).as_deref(), Some("b:8"));
}

#[test]
fn client_flags_leave_the_peer_listener_unchanged() {
    let file = "listeners=EXTERNAL://:9092,CONTROLLER://:9093\nadvertised.listeners=EXTERNAL://a:9092,CONTROLLER://a:9093\n\
                controller.listener.names=CONTROLLER\nlistener.security.protocol.map=EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let config =
        properties(file).listen("EXTERNAL://0.0.0.0:1").advertise("b").finish().expect("it is valid");
    let [clients] = config.listeners.as_slice() else { panic!("{:?}", config.listeners) };
    assert_eq!((clients.bind.to_string(), clients.name.as_str()), ("0.0.0.0:1".to_owned(), "EXTERNAL"));
    assert_eq!(clients.advertised.as_ref().map(|address| address.host.as_str()), Some("b"));
    assert_eq!(config.peer.to_string(), ":9093");
    assert_eq!(config.peer_advertised.map(|address| address.to_string()).as_deref(), Some("a:9093"));
}

#[test]
fn highwater_variables_override_kafka_image_variables() {
    let variables = [
        ("KAFKA_NODE_ID", "7"),
        ("KAFKA_CFG_NUM_PARTITIONS", "12"),
        ("KAFKA_LOG_RETENTION_MS", "5"),
        ("HIGHWATER_LOG_RETENTION_MS", "6"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_NODE_IDD", "8"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config = properties("num.partitions=3").environment(variables, &[]).finish().expect("it is valid");
    assert_eq!((config.node_id, config.broker.num_partitions), (BrokerId(7), 12));
    assert_eq!(config.fixed.get("log.retention.ms").map(String::as_str), Some("6"));
    let [unknown] = config.warnings.as_slice() else { panic!("{:?}", config.warnings) };
    assert!(unknown.starts_with("$KAFKA_NODE_IDD: ") && unknown.contains("node.id"), "{unknown}");
}

#[test]
fn setting_repeated_in_the_same_source_causes_a_warning() {
    let config = properties("num.partitions=3\nlog.dirs=/a\nnum.partitions=4\nlog.dirs=/a").finish();
    let expected = format!("{FILE}:3: num.partitions is set again, so {FILE}:1 has no effect");
    assert_eq!(config.expect("it is valid").warnings, [expected]);
    let both =
        [("KAFKA_NODE_ID", "1"), ("KAFKA_CFG_NODE_ID", "2")].map(|(k, v)| (k.to_owned(), v.to_owned()));
    let config = ConfigLoader::new().environment(both, &[]).finish().expect("it is valid");
    assert!(config.warnings[0].contains("so $KAFKA_CFG_NODE_ID has no effect"), "{:?}", config.warnings);
}

#[test]
fn trailing_comment_in_a_value_is_reported() {
    let config = properties("log.dirs=/data # the big disk").finish().expect("Java accepts this file");
    assert_eq!(config.data_dir, PathBuf::from("/data # the big disk"));
    assert!(config.warnings[0].contains("a comment needs a line of its own"), "{:?}", config.warnings);
    assert!(error(properties("num.partitions=3 # three")).contains("a comment needs a line of its own"));
    let quoted = error(properties("listeners=\"PLAINTEXT://:9092\""));
    assert!(quoted.contains("the quotes in \"PLAINTEXT://:9092\" are part of the value"), "{quoted}");
}

#[test]
fn error_is_reported_only_once() {
    let invalid = properties("listeners=PLAINTEXT://a b:1\ncontroller.listener.names=CONTROLLER");
    assert_eq!(error(invalid), format!("{FILE}:1: listeners: 'a b:1' is not HOST:PORT"));
}

#[test]
fn exactly_one_data_directory_is_required() {
    assert!(error(properties("log.dirs=/a,/b")).contains("names 2 directories"));
    assert!(error(properties("log.dirs=")).contains("no directory"));
}

#[test]
fn highwater_variables_need_not_repeat_the_prefix() {
    let variables = [("HIGHWATER_ACKS_DURABLE".to_owned(), "true".to_owned())];
    let config = ConfigLoader::new().environment(variables, &[]).finish().expect("it is valid");
    assert_eq!(config.fixed.get("highwater.acks.durable").map(String::as_str), Some("true"));
}

#[test]
fn file_extension_selects_the_format() {
    let dir = tempfile::tempdir().expect("a directory");
    let (toml, kafka) = (dir.path().join("a.toml"), dir.path().join("a.properties"));
    std::fs::write(&toml, "[num]\npartitions = 6\n").expect("written");
    std::fs::write(&kafka, "num.partitions=7\n").expect("written");
    for (path, partitions) in [(&toml, 6), (&kafka, 7)] {
        let config = ConfigLoader::new().file(path).expect("readable").finish().expect("valid");
        assert_eq!(config.broker.num_partitions, partitions);
    }
    let missing = ConfigLoader::new().file(&dir.path().join("none")).expect_err("the file does not exist");
    assert!(missing.to_string().contains("none: "), "{missing}");
    for (path, name) in [(&toml, "a.toml: "), (&kafka, "a.properties: ")] {
        std::fs::write(path, b"# caf\xe9\n").expect("written");
        let rejection = ConfigLoader::new().file(path).expect_err("the file is Latin-1").to_string();
        assert!(rejection.contains(name) && rejection.contains("not UTF-8"), "{rejection}");
    }
}

#[test]
fn every_topic_setting_is_in_the_table() {
    let table = topic_settings();
    assert_eq!(table.len(), TOPIC.definitions().count());
    let class = |name| table.iter().find(|setting| setting.name == name).map(|setting| setting.class);
    assert_eq!(class("retention.ms"), Some("honoured"));
    assert_eq!(class("remote.storage.enable"), Some("honoured"));
    assert_eq!(class("compression.lz4.level"), Some("accepted"));
}

/// Loads a Kafka-style configuration with a client listener and a controller listener, plus `settings`.
fn load_with_controller_listener(settings: &str) -> Result<NodeConfig, ConfigError> {
    properties(&format!(
        "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n{settings}"
    ))
    .finish()
}

#[test]
fn voters_are_parsed_in_kafka_format() {
    let voters = "controller.quorum.voters=1@a:9093, 2@b:9093,3@[::1]:9093\n";
    let config =
        load_with_controller_listener(&format!("node.id=2\nprocess.roles=broker,controller\n{voters}"))
            .expect("Kafka accepts this configuration");
    let named: Vec<_> = config.voters.iter().map(ToString::to_string).collect();
    assert_eq!(named, ["1@a:9093", "2@b:9093", "3@[::1]:9093"]);
    assert_eq!(config.peer.to_string(), ":9093");
    let advertised = config.peer_advertised.map(|address| address.to_string());
    assert_eq!(advertised.as_deref(), Some("b:9093"), "the address from the voter list is advertised");
    assert!(!config.warnings.iter().any(|line| line.contains("quorum.voters")), "{:?}", config.warnings);

    let broker = load_with_controller_listener(&format!("node.id=4\nprocess.roles=broker\n{voters}"))
        .expect("a broker need not be a voter");
    assert_eq!(broker.voters.len(), 3);
    let own = "highwater.peer.listener=10.0.0.4:9192\n";
    let set = load_with_controller_listener(&format!("node.id=2\n{own}{voters}"))
        .expect("the peer listener may differ from the voter address");
    assert_eq!((set.peer.to_string().as_str(), set.peer_advertised), ("10.0.0.4:9192", None));
    for (settings, expected) in [
        ("node.id=4\nprocess.roles=controller\n", "lets node 4 vote, but it is not one of the voters"),
        ("node.id=2\nprocess.roles=broker\n", "does not let node 2 vote, but it is one of the voters"),
    ] {
        let error = load_with_controller_listener(&format!("{settings}{voters}")).expect_err(settings);
        assert!(error.to_string().contains(expected), "{error}");
    }
    for (voters, expected) in [
        ("a:9093", "'a:9093' is not ID@HOST:PORT"),
        ("1@a:9093:AAAAAAAAAAAAAAAAAAAAAA", "is not ID@HOST:PORT"),
        ("1@a:9093,1@b:9093", "names node 1 twice"),
    ] {
        let error =
            load_with_controller_listener(&format!("controller.quorum.voters={voters}\n")).expect_err(voters);
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn bootstrap_servers_exclude_this_node() {
    let servers = |settings: &str| -> Vec<String> {
        let config = load_with_controller_listener(settings).expect("it is valid");
        config.bootstrap_servers.iter().map(ToString::to_string).collect()
    };
    let both = "controller.quorum.bootstrap.servers=a:9093,localhost:9093,[::1]:9093,a:9093,localhost:9094\n";
    assert_eq!(servers(both), ["a:9093", "localhost:9094"], "each once, and without this node");
    let at_a =
        format!("highwater.peer.listener=0.0.0.0:9093\nhighwater.peer.advertised.listener=A:9093\n{both}");
    assert_eq!(servers(&at_a), ["localhost:9094"]);
    assert_eq!(servers("node.id=1\n"), Vec::<String>::new());
    for (server, expected) in
        [("a", "is not HOST:PORT"), ("a:0", "nowhere to connect to"), (":9093", "nowhere")]
    {
        let error = load_with_controller_listener(&format!("controller.quorum.bootstrap.servers={server}\n"))
            .expect_err(server);
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn a_protected_controller_listener_is_not_opened_in_plain_text() {
    let config =
        load_with_controller_listener("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL\n")
            .expect("it is valid");
    assert_eq!(config.peer.to_string(), ":9093");
    let nodes = config.access.nodes;
    assert_eq!((nodes.tls, nodes.tls_listener.as_str()), (super::EnforcementLevel::Required, "CONTROLLER"));
}

#[test]
fn a_mistake_in_the_bound_users_prevents_the_start() {
    for line in [
        "listener.name.http.highwater.oauth.bound.users=*",
        "highwater.oauth.bound.user=*",
        "highwater.oauth.bound.users=\"riders\"",
        "highwater.oauth.bound.users=riders # phones",
        "highwater.oauth.bound.users=customers;rider*",
    ] {
        let error = properties(&format!("node.id=1\n{line}")).finish().expect_err(line);
        assert!(error.to_string().contains("highwater.oauth.bound.user"), "{error}");
    }
}
