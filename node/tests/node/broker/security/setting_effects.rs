//! For every security setting and every kind of listener, the setting takes effect or the node reports that it
//! does not.

use highwater_broker::config::{ConfigError, ConfigLoader, NodeConfig};
use highwater_core::config::{BROKER, LISTENER_LIMITS, SettingDefinition, SettingType, SupportLevel};
use highwater_core::security::is_per_listener;
use highwater_platform::NodeCredentials;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net-tcp/security/tests/files");

// Groups of implemented settings, as prefixes of their names.
const TLS: &str = "ssl.key ssl.cipher.suites ssl.enabled.protocols";
const CLIENT_AUTH: &str = "ssl.client.auth";
const TRUST: &str = "ssl.truststore.";
const TRUST_SOURCES: &str = "ssl.truststore.location ssl.truststore.certificates";
const MAPPING: &str = "ssl.principal.mapping.rules";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
const JAAS: &str = "sasl.jaas.config";
const SASL: &str = "sasl.enabled.mechanisms sasl.jaas.config connection.failed.";
const OAUTH: &str = "sasl.oauthbearer.";
const SESSION: &str = "sasl.server.max.receive.size connections.max.reauth.ms";

/// For each kind of listener: its name, the settings that create it, and the groups that take effect there. `@` stands
/// for the listener's prefix, and `map` for `listener.security.protocol.map`.
const KINDS: &[(&str, &str, &[&str])] = &[
    ("a", "map=A:PLAINTEXT", &[]),
    ("a", "map=A:SSL", &[TLS, CLIENT_AUTH]),
    ("a", "map=A:SSL ssl.client.auth=requested", &[TLS, CLIENT_AUTH, TRUST, MAPPING]),
    ("a", "map=A:SASL_PLAINTEXT", &[SASL, OAUTH, SESSION]),
    ("a", "map=A:SASL_PLAINTEXT sasl.enabled.mechanisms=PLAIN", &[SASL, SESSION]),
    ("a", "map=A:SASL_SSL", &[TLS, CLIENT_AUTH, SASL, OAUTH, SESSION]),
    ("a", "map=A:SASL_SSL @ssl.client.auth=requested", &[TLS, CLIENT_AUTH, TRUST, SASL, OAUTH, SESSION]),
    ("misspelt", "map=A:SASL_SSL", &[]),
    ("controller", "map=A:PLAINTEXT,CONTROLLER:PLAINTEXT", &[]),
    ("controller", "map=A:PLAINTEXT,CONTROLLER:SSL", &[TLS, CLIENT_AUTH, TRUST, MAPPING, HOST_CHECK]),
    ("controller", "map=A:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT", &[JAAS]),
    ("controller", "map=A:PLAINTEXT,CONTROLLER:SASL_SSL", &[TLS, TRUST, HOST_CHECK, JAAS]),
    ("peer", "", &[]),
    ("peer", "highwater.peer.tls=required", &[TLS, CLIENT_AUTH, TRUST, MAPPING, HOST_CHECK]),
    ("peer", "highwater.peer.login=required", &[JAAS]),
    ("admin", "map=A:SASL_SSL", &[]),
    ("admin", "highwater.admin.tls=true", &[TLS, CLIENT_AUTH]),
    ("admin", "highwater.admin.tls=true @ssl.client.auth=requested", &[TLS, CLIENT_AUTH, TRUST]),
];

/// Like [`KINDS`], for both the HTTP port and the schema registry. `%` stands for the prefix of the port's switches.
const HTTP_KINDS: &[(&str, &[&str])] = &[
    ("", &[]),
    ("%listener=127.0.0.1:0", &["sasl.enabled.mechanisms", JAAS, OAUTH]),
    ("%listener=127.0.0.1:0 map=A:SASL_SSL", &["sasl.enabled.mechanisms", JAAS, OAUTH]),
    ("%listener=127.0.0.1:0 @sasl.enabled.mechanisms=PLAIN", &[SASL]),
    (
        "%listener=127.0.0.1:0 %tls=true @sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
        &[TLS, CLIENT_AUTH, SASL, OAUTH],
    ),
    (
        "%listener=127.0.0.1:0 %tls=true map=A:SSL ssl.client.auth=required",
        // The port borrows the listener's trust store, with its password and type, unless it names its own.
        &[TLS, CLIENT_AUTH, TRUST_SOURCES, MAPPING, "sasl.enabled.mechanisms", JAAS, OAUTH],
    ),
];

/// Loads common settings that suffice for every kind of listener, then `settings`, then `extra`.
fn load(listener: &str, settings: &str, extra: &[String]) -> Result<NodeConfig, ConfigError> {
    let common = [
        format!("ssl.keystore.location={FILES}/usual/localhost.pem"),
        format!("ssl.truststore.location={FILES}/usual/trust.pem"),
        format!("sasl.oauthbearer.jwks.endpoint.url=file:{FILES}/jwks.json"),
        "sasl.jaas.config=M required username=node password=pw user_ada=pw;".to_owned(),
    ];
    let settings = format!(
        "listeners=A://127.0.0.1:0 map=A:PLAINTEXT sasl.enabled.mechanisms=PLAIN,OAUTHBEARER {settings}"
    )
    .replace("map=", "listener.security.protocol.map=")
    .replace('@', &format!("listener.name.{listener}."))
    .replace('%', &format!("highwater.{listener}."));
    let all = common
        .iter()
        .map(String::as_str)
        .chain(settings.split_whitespace())
        .chain(extra.iter().map(String::as_str));
    all.fold(ConfigLoader::new(), ConfigLoader::set_argument).finish()
}

/// Returns a value that passes the loader's validation, and differs from the default of an implemented setting.
fn probe_value(definition: &SettingDefinition) -> &'static str {
    match (definition.name, definition.kind) {
        (CLIENT_AUTH, _) => "required",
        (JAAS, _) => "M required username=probe password=pw user_probe=pw;",
        ("sasl.enabled.mechanisms", _) => "SCRAM-SHA-256",
        (_, SettingType::Class) => "org.apache.kafka.Probe",
        (_, SettingType::Boolean) => "true",
        (_, SettingType::Int | SettingType::Long | SettingType::Short | SettingType::Double) => "1234",
        _ if definition.class == SupportLevel::Accepted => definition.default.unwrap_or("probe"),
        _ => "probe",
    }
}

/// Whether an error or a warning reports that the setting `name` does not apply.
fn is_reported(result: &Result<NodeConfig, ConfigError>, name: &str) -> bool {
    match result {
        Err(error) => error.to_string().contains(BROKER.definition(name).unwrap().name),
        Ok(config) => config.warnings.iter().any(|warning| {
            let subjects = warning.split("no effect: ").next().unwrap();
            warning.contains("no effect")
                && !warning.contains("set again")
                && subjects.split([' ', ',']).any(|word| word == name)
        }),
    }
}

/// Whether the value of an effective setting reaches the TLS contexts and token validators, which either keep or reject
/// it. Returns `None` for the other settings, whose tests need an encrypted store or a connection.
fn reaches_credentials(config: &NodeConfig, setting: &str) -> Option<bool> {
    let expected = match setting {
        CLIENT_AUTH => "client_auth: Required",
        "sasl.oauthbearer.allow.unverified.audience" => "allows_unverified_audience: true",
        "sasl.oauthbearer.clock.skew.seconds" => "skew_ms: 1234000",
        "sasl.oauthbearer.jwks.endpoint.refresh.ms" => "interval: 1.234s",
        "sasl.oauthbearer.allow.unverified.issuer" | HOST_CHECK => return None,
        _ if setting.starts_with(OAUTH) => "probe",
        _ if setting.starts_with("ssl.") && !setting.ends_with(".password") => {
            return Some(
                NodeCredentials::load(config, &[]).is_err_and(|error| error.to_string().contains(setting)),
            );
        }
        _ => return None,
    };
    Some(format!("{:?}", NodeCredentials::load(config, &[])).contains(expected))
}

#[test]
fn each_security_setting_of_a_listener_takes_effect_or_is_reported() {
    let mut kinds = KINDS.to_vec();
    for listener in ["http", "schemas"] {
        kinds.extend(HTTP_KINDS.iter().map(|&(settings, groups)| (listener, settings, groups)));
    }
    let mut failures = Vec::new();
    for (listener, settings, groups) in kinds {
        for definition in BROKER.definitions().filter(|definition| is_per_listener(definition.name)) {
            let name = format!("listener.name.{listener}.{}", definition.name);
            let result = load(listener, settings, &[format!("{name}={}", probe_value(definition))]);
            let should_apply = definition.class == SupportLevel::Implemented
                && groups
                    .iter()
                    .flat_map(|group| group.split(' '))
                    .any(|prefix| definition.name.starts_with(prefix));
            if is_reported(&result, &name) == should_apply {
                failures.push(format!("{name} with {settings}: expected a report: {}", !should_apply));
            } else if should_apply && reaches_credentials(&result.unwrap(), definition.name) == Some(false) {
                failures.push(format!("{name} with {settings}: silently ignored"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_node_without_tls_and_sasl_reports_each_common_security_setting() {
    for definition in BROKER.definitions().filter(|definition| is_per_listener(definition.name)) {
        let result = load(
            "http",
            "%listener=127.0.0.1:0",
            &[format!("{}={}", definition.name, probe_value(definition))],
        );
        assert!(is_reported(&result, definition.name), "{}", definition.name);
    }
}

#[test]
fn a_listener_prefix_on_any_other_setting_is_reported() {
    for definition in BROKER.definitions().filter(|definition| !is_per_listener(definition.name)) {
        for listener in ["a", "http"] {
            let name = format!("listener.name.{listener}.{}", definition.name);
            let value = definition.default.unwrap_or_else(|| probe_value(definition));
            let result = load("http", "%listener=127.0.0.1:0", &[format!("{name}={value}")]);
            let should_apply = listener == "a" && LISTENER_LIMITS.contains(&definition.name);
            assert_eq!(is_reported(&result, &name), !should_apply, "{name}");
        }
    }
}

#[test]
fn shadowed_and_misplaced_settings_are_reported() {
    for (settings, name) in [
        ("map=A:SASL_SSL highwater.peer.tls=required ssl.client.auth=required", CLIENT_AUTH),
        ("map=A:SASL_SSL @plain.ssl.client.auth=required", "listener.name.a.plain.ssl.client.auth"),
        ("map=A:SASL_SSL sasl.enabled.mechanisms=SCRAM-SHA-512", JAAS),
        ("map=A:SSL @ssl.keystore.key=inline", "ssl.keystore.location"),
        ("highwater.oauth.bound.users=customers", "highwater.oauth.bound.users"),
    ] {
        assert!(is_reported(&load("a", settings, &[]), name), "{name} with {settings}");
    }
}

#[test]
fn a_missing_issuer_is_refused_unless_the_operator_opts_out() {
    for (listener, kind) in
        [("a", "map=A:SASL_SSL"), ("http", "%listener=127.0.0.1:0 @sasl.enabled.mechanisms=OAUTHBEARER")]
    {
        let is_refused = |setting: &str| {
            let mut config = load(listener, &format!("{kind} {setting}"), &[]).unwrap();
            config.confine_ports(&[]).is_err_and(|error| error.to_string().contains("tokens of any issuer"))
        };
        assert!(is_refused("sasl.oauthbearer.expected.issuer="));
        assert!(!is_refused("@oauthbearer.sasl.oauthbearer.expected.issuer=us"));
        assert!(!is_refused("sasl.oauthbearer.allow.unverified.issuer=true"));
    }
}
