//! Creates SCRAM users, authenticates as them, and removes them.

use super::{AdminTool, OK, error_codes, repeats};
use crate::whole::client::node_host;
use crate::whole::workload::acl_clients::LISTENER;
use highwater_client::{Connection, Login};
use highwater_core::security::scram::Hash;
use highwater_protocol::ErrorCode::{
    DuplicateResource, ResourceNotFound, UnacceptableCredential, UnsupportedSaslMechanism,
};
use highwater_protocol::messages as wire;

pub(super) const PASSWORD: &str = "password";
const ITERATIONS: i32 = 4096;

impl AdminTool {
    /// Authenticates at `self.broker` and returns the connection. Returns `None` if the broker does not respond
    /// or rejects `login`. A rejection is a violation (O63).
    pub(super) async fn log_in(&self, login: &Login) -> Option<Connection> {
        let outcome = self.client.try_login(&node_host(self.broker), login).await?;
        self.expect(&format!("the rejection of {login:?}"), outcome.as_ref().err(), None::<&String>)?;
        outcome.ok()
    }

    /// Returns whether `self.broker` accepts the credentials in `login`, or `None` if it does not respond.
    pub(super) async fn can_authenticate(&self, login: &Login) -> Option<bool> {
        Some(self.client.try_login(&node_host(self.broker), login).await?.is_ok())
    }
}

/// Builds a SCRAM credential with a dummy salted password. No client can authenticate with it, but it saves the
/// cost of hashing.
pub(super) fn upsertion(name: &str, hash: Hash) -> wire::ScramCredentialUpsertion {
    wire::ScramCredentialUpsertion {
        name: name.into(),
        mechanism: hash as i8,
        iterations: ITERATIONS,
        salt: "salt".into(),
        salted_password: vec![1; hash.bytes()].into(),
    }
}

/// Builds a SCRAM credential whose password is [`PASSWORD`].
pub(super) fn with_password(name: &str, hash: Hash) -> wire::ScramCredentialUpsertion {
    let salted_password = hash.salted_password(PASSWORD.as_bytes(), b"salt", ITERATIONS as u32).into();
    wire::ScramCredentialUpsertion { salted_password, ..upsertion(name, hash) }
}

pub(super) async fn add(tool: &mut AdminTool, credential: wire::ScramCredentialUpsertion) -> Option<()> {
    let request =
        wire::AlterUserScramCredentialsRequest { upsertions: vec![credential], deletions: Vec::new() };
    repeats::send_expecting_success(tool, &request, |response| response.results[0].error_code, OK).await
}

pub(super) fn removal(name: &str, hash: Hash) -> wire::AlterUserScramCredentialsRequest {
    wire::AlterUserScramCredentialsRequest { upsertions: Vec::new(), deletions: vec![deletion(name, hash)] }
}

/// Removes the SCRAM credential for the mechanism `hash` from the user named `tool.name`, and expects success.
pub(super) async fn remove(tool: &mut AdminTool, hash: Hash) -> Option<()> {
    let request = removal(&tool.name, hash);
    repeats::send_expecting_success(
        tool,
        &request,
        |response| response.results[0].error_code,
        ResourceNotFound,
    )
    .await
}

fn deletion(name: &str, hash: Hash) -> wire::ScramCredentialDeletion {
    wire::ScramCredentialDeletion { name: name.into(), mechanism: hash as i8 }
}

async fn alter(tool: &mut AdminTool, request: &wire::AlterUserScramCredentialsRequest) -> Option<()> {
    let response = tool.send(request).await?;
    tool.expect_codes(
        "a change of credentials",
        response.results.iter().map(|result| result.error_code),
        &[OK],
    )
}

/// Checks that the user named `tool.name` has credentials for exactly the SCRAM mechanisms in `hashes`. If
/// `hashes` is empty, the user must not exist.
pub(super) async fn expect_mechanisms(tool: &mut AdminTool, hashes: &[Hash]) -> Option<()> {
    let users = Some(vec![wire::UserName { name: tool.name.clone() }]);
    let response = tool.send(&wire::DescribeUserScramCredentialsRequest { users }).await?;
    let code = if hashes.is_empty() { ResourceNotFound } else { OK };
    tool.expect_codes(
        "a user",
        error_codes(response.error_code, response.results.iter().map(|result| result.error_code)),
        &[code],
    )?;
    let actual: Vec<_> =
        response.results[0].credential_infos.iter().map(|info| (info.mechanism, info.iterations)).collect();
    tool.expect(
        "the mechanisms",
        actual,
        hashes.iter().map(|hash| (*hash as i8, ITERATIONS)).collect::<Vec<_>>(),
    )
}

/// Checks that a user can authenticate only with the right password, and only until the credential is deleted.
pub(super) async fn user_lifecycle(tool: &mut AdminTool) -> Option<()> {
    let name = tool.name.clone();
    let [known, other] = *tool.client.rng.pick(&[[Hash::Sha256, Hash::Sha512], [Hash::Sha512, Hash::Sha256]]);
    let upsertions = vec![with_password(&name, known), upsertion(&name, other)];
    alter(tool, &wire::AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() }).await?;
    expect_mechanisms(tool, &Hash::ALL).await?;
    let login = Login::Scram(known, name.clone(), PASSWORD.into());
    tool.log_in(&login).await?;
    let wrong = [
        Login::Scram(other, name.clone(), PASSWORD.into()),
        Login::Plain(name.clone(), PASSWORD.into()),
        Login::Plain("ada".into(), "guess".into()),
    ];
    let wrong = tool.client.rng.pick(&wrong);
    let is_authenticated = tool.can_authenticate(wrong).await?;
    tool.expect(&format!("{wrong:?} authenticates"), is_authenticated, false)?;

    let deletions = Hash::ALL.map(|hash| deletion(&name, hash)).into();
    alter(tool, &wire::AlterUserScramCredentialsRequest { upsertions: Vec::new(), deletions }).await?;
    expect_mechanisms(tool, &[]).await?;
    let is_authenticated = tool.can_authenticate(&login).await?;
    tool.expect("a deleted user authenticates", is_authenticated, false)
}

/// Checks that the controller rejects each of several invalid credential changes with the expected error.
pub(super) async fn check_invalid_credentials(tool: &mut AdminTool) -> Option<()> {
    let valid = |name| upsertion(name, Hash::Sha256);
    let upsertions = vec![
        valid(""),
        wire::ScramCredentialUpsertion { mechanism: 3, ..valid("a") },
        wire::ScramCredentialUpsertion { iterations: ITERATIONS - 1, ..valid("b") },
        wire::ScramCredentialUpsertion { salt: "".into(), ..valid("c") },
        wire::ScramCredentialUpsertion { salted_password: "short".into(), ..valid("d") },
        valid("e"),
        valid("e"),
        valid("ANONYMOUS"),
        valid("zoë"),
    ];
    let request =
        wire::AlterUserScramCredentialsRequest { upsertions, deletions: vec![deletion("f", Hash::Sha256)] };
    let response = tool.send(&request).await?;
    let mut results: Vec<_> =
        response.results.iter().map(|result| (&result.user, result.error_code)).collect();
    results.sort_by_key(|(user, _)| *user);
    let bad = UnacceptableCredential;
    let expected =
        [bad, bad, UnsupportedSaslMechanism, bad, bad, bad, DuplicateResource, ResourceNotFound, bad];
    tool.expect_codes("bad credentials", results.into_iter().map(|(_, code)| code), &expected)?;

    // Carol is created when the cluster is bootstrapped, by `highwater.sasl.first.users`.
    let users = Some(["a", "a", "carol", "e"].map(|name| wire::UserName { name: name.into() }).into());
    let response = tool.send(&wire::DescribeUserScramCredentialsRequest { users }).await?;
    let actual = error_codes(response.error_code, response.results.iter().map(|result| result.error_code));
    tool.expect_codes("three users", actual, &[DuplicateResource, OK, ResourceNotFound])
}

/// Checks that the broker rejects invalid SASL messages, and accepts a user whose password is escaped in the
/// JAAS config.
pub(super) async fn check_malformed_authentication(tool: &mut AdminTool) -> Option<()> {
    let table: [(&str, &'static [u8]); 7] = [
        ("PLAIN", b"ada"),
        ("PLAIN", b"\0ada\0\xff"),
        ("PLAIN", b"bob\0ada\0password"),
        ("SCRAM-SHA-256", b"n,,hello"),
        ("OAUTHBEARER", b"token"),
        ("OAUTHBEARER", b"n,,\x01auth=Basic token\x01\x01"),
        ("OAUTHBEARER", b"n,,\x01auth=Bearer token\x01\x01"),
    ];
    for _ in 0..3 {
        let (mechanism, message) = *tool.client.rng.pick(&table);
        let connection = tool.client.connect(&node_host(tool.broker), LISTENER.1).await.ok()?;
        let response =
            connection.send(&wire::SaslHandshakeRequest { mechanism: mechanism.into() }).await.ok()?;
        tool.expect_codes(mechanism, [response.error_code], &[OK])?;
        let response =
            connection.send(&wire::SaslAuthenticateRequest { auth_bytes: message.into() }).await.ok()?;
        // OAUTHBEARER reports a rejection in a challenge (RFC 7628).
        let is_rejected = response.error_code.is_error() || response.auth_bytes.starts_with(b"{");
        tool.expect(&format!("{mechanism} rejects {}", message.escape_ascii()), is_rejected, true)?;
    }
    tool.log_in(&Login::Plain("fay".into(), "a'b".into())).await.map(drop)
}
