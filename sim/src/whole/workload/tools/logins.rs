//! Users that the nodes' files define, in the forms that operators and our commands write. A broker must admit
//! exactly these users with exactly their passwords (O63).

use super::configs::{self, DELETE, SET};
use super::revocation::{expect_revoked, is_served};
use super::users::PASSWORD;
use super::{AdminTool, OK};
use crate::shared::rng::Rng;
use highwater_client::Login;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::resource_type::BROKER;
use highwater_core::security::first_users::{self, FirstUser};
use highwater_core::security::jaas;
use highwater_core::security::scram::{Hash, ScramCredential};
use highwater_protocol::messages as wire;

/// The setting that defines the PLAIN users of the SASL listener. It takes precedence over `sasl.jaas.config`.
pub(super) const LISTENER_JAAS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";

/// A JAAS file as Kafka reads it. Only the section `KafkaServer` defines users of the broker.
const JAAS_FILE: &str = r#"
    KafkaClient { Module required user_kim="password"; };
    KafkaServer {
        Module required /* the guest */ user_ada="password" // quoted
            user_fay='a\'b' user_hal="<${first}\t\r\n${second}>" user_joe="";
    };
    Registry { Module required user_lee="password"; };"#;

/// The password of hal, after the placeholders in `JAAS_FILE` have been filled.
const EXPANDED_PASSWORD: &str = "<1\"\t\r\n\\2>";

/// A password with the characters that end a field in the list of first users.
const QUOTED_PASSWORD: &str = "a,b]\"c";

/// Adds users to a file that has [`super::SECURITY_CONFIG`]. It converts `JAAS_FILE` with the same functions as a
/// real node, and writes the first users as our commands do.
pub fn add_users(file: &mut ConfigMap) {
    let properties =
        [("first", "1\""), ("second", "\\2")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    // A faulty conversion leaves the listener without these users, which the logins then show.
    let entries = jaas::section(JAAS_FILE, "KafkaServer").ok().flatten().unwrap_or_default();
    file.insert(LISTENER_JAAS.to_owned(), jaas::expand(entries, &properties.into()).unwrap_or_default());

    let hash = Hash::Sha256;
    let credential = ScramCredential::from_password(hash, &PASSWORD.into(), b"salt");
    let hashed = FirstUser { name: "jan".to_owned(), hash, credential }.to_entry();
    let quoted = first_users::format_entry(hash, "ian", QUOTED_PASSWORD);
    *file.entry(first_users::SETTING.to_owned()).or_default() += &format!(";\n{hashed}; {quoted}");
}

/// Returns a list of first users in which a mistake follows a valid entry. It must create no user at all.
pub fn invalid_first_users(rng: &mut Rng) -> String {
    const VALID: &str =
        "SCRAM-SHA-256=[name=max,salt=c2FsdA==,saltedpassword=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=];";
    let too_many = VALID.repeat(200);
    let mistakes = [
        "SCRAM-SHA-256=[name=ned,password=x,colour=red]",
        "SCRAM-SHA-256=[name=ned,password=x,iterations=1]",
        "SCRAM-SHA-256=[name=ned,password=${PASSWORD}]",
        "SCRAM-SHA-256=[name=ned,password=]",
        "SCRAM-SHA-256=[name=ned,salt=c2FsdA==,saltedpassword=c2FsdA==]",
        "SCRAM-SHA-256=[name=*,password=x]",
        "PLAIN=[name=ned,password=x]",
        &too_many,
    ];
    format!("{VALID}{}", rng.pick(&mistakes))
}

/// Checks some of the logins that the files allow or forbid.
pub(super) async fn check_configured_users(tool: &mut AdminTool) -> Option<()> {
    let plain = |name: &str, password: &str| Login::Plain(name.into(), password.into());
    let scram = |name: &str, password: &str| Login::Scram(Hash::Sha256, name.into(), password.into());
    let allowed = [plain("hal", EXPANDED_PASSWORD), scram("ian", QUOTED_PASSWORD), scram("jan", PASSWORD)];
    let forbidden = [
        plain("hal", "<${first}\t\r\n${second}>"),
        plain("joe", ""),
        plain("kim", PASSWORD),
        plain("lee", PASSWORD),
        // Only `sasl.jaas.config` has this user, and the listener's own setting replaces that.
        plain("ivy", PASSWORD),
        scram("jan", QUOTED_PASSWORD),
    ];
    for login in &allowed {
        tool.log_in(login).await?;
    }
    for _ in 0..2 {
        let login = tool.client.rng.pick(&forbidden);
        let is_authenticated = tool.can_authenticate(login).await?;
        tool.expect(&format!("{login:?} authenticates"), is_authenticated, false)?;
    }
    expect_hidden_users(tool).await
}

/// Checks that DescribeConfigs lists the listener's users as a setting, but not their passwords.
async fn expect_hidden_users(tool: &mut AdminTool) -> Option<()> {
    let resource = wire::DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: tool.broker.to_string(),
        configuration_keys: Some(vec![LISTENER_JAAS.to_owned()]),
    };
    let response =
        tool.send(&wire::DescribeConfigsRequest { resources: vec![resource], ..Default::default() }).await?;
    tool.expect_codes("a listener's setting", response.results.iter().map(|entry| entry.error_code), &[OK])?;
    let described = response.results[0].configs.iter();
    let actual: Vec<_> =
        described.map(|entry| (&*entry.name, entry.value.as_deref(), entry.is_sensitive)).collect();
    tool.expect("the listener's users", actual, [(LISTENER_JAAS, None, true)])
}

/// Replaces the PLAIN users of `tool.broker` with a dynamic setting, and then removes that setting. Each
/// change must end the connections of the users that it removes (O57), and admit those that it adds. No other
/// client may be running.
pub(super) async fn replace_plain_users(tool: &mut AdminTool) -> Option<()> {
    let broker = tool.broker.to_string();
    let static_user = Login::Plain("ada".into(), PASSWORD.into());
    let dynamic_user = Login::Plain("zoe".into(), PASSWORD.into());
    for (change, removed, added) in [
        ((SET, LISTENER_JAAS, Some("Module required user_zoe=password;")), &static_user, &dynamic_user),
        ((DELETE, LISTENER_JAAS, None), &dynamic_user, &static_user),
    ] {
        let connection = tool.log_in(removed).await?;
        is_served(&connection).await.then_some(())?;
        configs::alter(tool, (BROKER, &broker), &[change]).await?;
        expect_revoked(tool, &connection, "a connection of a removed PLAIN user").await;
        tool.log_in(added).await?;
        let is_authenticated = tool.can_authenticate(removed).await?;
        tool.expect("a removed PLAIN user authenticates", is_authenticated, false)?;
    }
    Some(())
}
