//! The broker's side of a SASL authentication exchange: PLAIN (RFC 4616), SCRAM, or OAUTHBEARER (RFC 7628).
//!
//! The caller creates a [`SaslExchange`] and passes each client message to [`SaslExchange::step`] until
//! authentication succeeds or fails.

use super::scram::{ClientFirstMessage, Hash, split_header};
use super::{ListenerSettings, SecurityMetadata, TokenSettings, is_placeholder, jaas};
use crate::guard;
use crate::time::Timestamp;

/// The error text that a client receives for both a wrong password and an unknown user name, so that it cannot
/// distinguish them.
const INVALID_CREDENTIALS: &str = "the user name or the password is wrong";
/// The maximum size of a SCRAM client-first message, which the broker must buffer until the client's next
/// message.
const SCRAM_BYTES_MAX: usize = 8 << 10;

/// A SASL mechanism with which a client can authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// PLAIN: the password is checked against the broker's JAAS settings.
    Plain,
    /// SCRAM: the client proves a password whose credential is in the cluster metadata, or a delegation token.
    Scram(Hash),
    /// OAUTHBEARER: the client presents a token that an identity provider has signed.
    OAuthBearer,
}

impl Mechanism {
    /// All supported SASL mechanisms.
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(Hash::Sha256), Self::Scram(Hash::Sha512), Self::OAuthBearer];

    /// Returns the mechanism's name as used in settings and requests.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Looks up a mechanism by name, ignoring case. The error message lists the supported names.
    pub fn from_name(name: &str) -> Result<Self, UnknownMechanism> {
        let found = Self::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnknownMechanism { name: name.to_owned() })
    }
}

/// The error for a name that matches no supported SASL mechanism.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Highwater has no mechanism {name}; it has {}", Mechanism::ALL.map(Mechanism::name).join(", "))]
pub struct UnknownMechanism {
    name: String,
}

/// The name of the OAuth claim that restricts a token to one record key.
pub const KEY_CLAIM: &str = "highwater_key";

/// The claims of a validated OAuth token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthClaims {
    /// The user whose ACLs and quotas apply to the token's holder.
    pub user: String,
    /// When the token expires.
    pub expires: Timestamp,
    /// The only record key that the token's holder may write and subscribe to, or `None` if the token is not
    /// bound to a key.
    pub key: Option<String>,
    /// The provider's key that signed the token.
    pub signing_key: SigningKeyId,
}

/// Identifies a public key of an OAuth provider by its content, because providers may omit or reuse a `kid`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SigningKeyId(pub u64);

/// The reason why a [`BearerValidator`] does not accept a token. The texts are safe to disclose to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRejection {
    /// The token is invalid, whatever keys the provider has.
    #[error("{0}")]
    Invalid(String),
    /// None of the loaded keys signed the token. The provider may have a new key, so the validator has scheduled
    /// a reload.
    #[error("{reason}")]
    UnknownKey {
        /// The reason for refusing the token if the reload does not supply its key.
        reason: String,
        /// The first [`BearerValidator::key_set_version`] that includes all keys published up to now.
        awaited_version: u64,
    },
}

impl From<&str> for TokenRejection {
    fn from(reason: &str) -> Self {
        Self::Invalid(reason.to_owned())
    }
}

/// The users whose OAuth tokens must be bound to a record key. Providers omit a claim that has no value, and a
/// token without [`KEY_CLAIM`] would cover every key.
#[derive(Clone, Debug)]
pub struct BoundUsers(Vec<String>);

impl BoundUsers {
    /// The setting that lists the users.
    pub const SETTING: &str = "highwater.oauth.bound.users";

    /// Reads [`Self::SETTING`]. The prefix `User:` is optional. A comma may be part of a name or a mistaken
    /// separator, so both readings apply.
    pub fn from_settings(settings: ListenerSettings<'_>) -> Self {
        let text = settings.text(Self::SETTING).unwrap_or_default();
        let entries = text.split(';').chain(text.split([';', ','])).map(str::trim);
        Self(entries.map(|entry| entry.strip_prefix("User:").unwrap_or(entry).to_owned()).collect())
    }

    /// Rejects a listed user's token that is not bound to a key.
    pub fn check(&self, claims: &OAuthClaims) -> Result<(), TokenRejection> {
        if claims.key.is_some() || !self.0.iter().any(|user| user == "*" || *user == claims.user) {
            return Ok(());
        }
        let setting = Self::SETTING;
        Err(TokenRejection::Invalid(format!(
            "the token lacks the claim {KEY_CLAIM}, which {setting} requires for its user"
        )))
    }
}

impl OAuthClaims {
    /// Returns the OAuth claims, or an error if they restrict the token to one record key. Listeners that do
    /// not check record keys must call this, because such a token would have all of its user's permissions
    /// there.
    pub fn require_unbound(self) -> Result<Self, TokenRejection> {
        match self.key {
            None => Ok(self),
            Some(_) => Err(TokenRejection::Invalid(format!(
                "the token has the claim {KEY_CLAIM}, so it works only at the HTTP port for records; use one without \
                 that claim here"
            ))),
        }
    }
}

/// Validates the bearer tokens of the OAUTHBEARER mechanism.
pub trait BearerValidator: std::fmt::Debug + Send + Sync {
    /// Whether the validator has loaded the identity provider's key set, which may be empty. It cannot validate
    /// any token before that.
    fn has_keys(&self) -> bool;

    /// Verifies a token and returns its claims, or the reason for rejecting it. Does not block.
    fn verify(&self, token: &str, now: Timestamp) -> Result<OAuthClaims, TokenRejection>;

    /// Returns a number that increases with each successful reload of the provider's keys.
    fn key_set_version(&self) -> u64 {
        0
    }

    /// Whether the provider has removed `key` from its key set.
    fn is_withdrawn(&self, _key: SigningKeyId) -> bool {
        false
    }
}

/// The settings, credentials, time and randomness that the broker needs to process one SASL message.
#[derive(Clone, Copy, Debug)]
pub struct AuthenticationContext<'a> {
    /// The listener's settings for the SASL mechanism in use.
    pub settings: ListenerSettings<'a>,
    /// The cluster's SCRAM credentials and delegation tokens.
    pub security: &'a SecurityMetadata,
    /// The listener's validator for OAUTHBEARER tokens, if it has one.
    pub bearer_validator: Option<&'a dyn BearerValidator>,
    /// The current wall-clock time, against which token expiry is checked.
    pub now: Timestamp,
    /// A fresh random string, used as the server nonce in SCRAM.
    pub nonce: &'a str,
}

/// The result of a successful SASL authentication: the client's principal and the broker's final message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedPrincipal {
    /// The authenticated principal, as `User:NAME`.
    pub principal: String,
    /// Whether the client authenticated with a delegation token.
    pub is_token: bool,
    /// The expiry time of the client's delegation token or OAuth token, or `None` for a password.
    pub expires: Option<Timestamp>,
    /// The key that signed the client's OAuth token, or `None` for other mechanisms.
    pub signing_key: Option<SigningKeyId>,
    /// The broker's final SASL message to the client. It is empty except in SCRAM.
    pub message: String,
}

impl AuthenticatedPrincipal {
    fn user(name: &str) -> Self {
        Self {
            principal: format!("User:{name}"),
            is_token: false,
            expires: None,
            signing_key: None,
            message: String::new(),
        }
    }
}

/// The reason why a SASL authentication failed, in one version for the client and one for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslFailure {
    /// The error text to send to the client, which may omit details.
    pub client_message: String,
    /// The actual cause of the failure, for the operator.
    pub cause: String,
}

impl SaslFailure {
    /// Creates a failure whose cause is safe to disclose to the client.
    pub fn disclosed(cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self { client_message: cause.clone(), cause }
    }

    fn invalid_credentials(is_known: bool) -> Self {
        let cause = if is_known { "the password is wrong" } else { "this mechanism has no such user" };
        Self { client_message: INVALID_CREDENTIALS.to_owned(), cause: cause.to_owned() }
    }
}

/// The result of successfully processing one SASL message from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaslStep {
    /// The broker sends this challenge, and the client must respond to it.
    Challenge(String),
    /// Authentication has succeeded, and the exchange is complete.
    Authenticated(AuthenticatedPrincipal),
}

/// The broker's state for one SASL authentication in progress.
///
/// PLAIN and OAUTHBEARER complete with the client's first message. SCRAM has two states: it responds to the
/// client-first message with a challenge, and then waits for the client-final message, which completes the
/// exchange.
#[derive(Clone, Debug)]
pub struct SaslExchange {
    /// The SASL mechanism that the client selected.
    pub mechanism: Mechanism,
    /// The user name or delegation token id that the client claims, or an empty string until the client has
    /// sent one. With OAUTHBEARER, it stays empty until the token has been validated.
    pub user: String,
    /// The SCRAM client-first message and the challenge sent in response, while the broker waits for the
    /// client-final message.
    scram_challenge: Option<(ClientFirstMessage, String)>,
}

impl SaslExchange {
    /// Creates an exchange that waits for the client's first message.
    pub const fn new(mechanism: Mechanism) -> Self {
        Self { mechanism, user: String::new(), scram_challenge: None }
    }

    /// Processes the client's next SASL message, and returns either a challenge or the authenticated principal.
    pub fn step(
        &mut self,
        context: AuthenticationContext<'_>,
        message: &[u8],
    ) -> Result<SaslStep, SaslFailure> {
        let message = str::from_utf8(message).map_err(|_| self.malformed())?;
        match self.mechanism {
            Mechanism::Plain => self.authenticate_plain(context, message).map(SaslStep::Authenticated),
            Mechanism::Scram(hash) => self.step_scram(context, hash, message),
            Mechanism::OAuthBearer => self.authenticate_bearer(context, message).map(SaslStep::Authenticated),
        }
    }

    fn malformed(&self) -> SaslFailure {
        SaslFailure::disclosed(format!("the client's message is not legal in {}", self.mechanism.name()))
    }

    fn authenticate_plain(
        &mut self,
        context: AuthenticationContext<'_>,
        message: &str,
    ) -> Result<AuthenticatedPrincipal, SaslFailure> {
        let [authorization_id, user, password] = Vec::from_iter(message.splitn(4, '\0'))[..] else {
            return Err(self.malformed());
        };
        user.clone_into(&mut self.user);
        check_authorization_id(Some(authorization_id).filter(|name| !name.is_empty()), user)?;
        let options =
            jaas::options(context.settings.text("sasl.jaas.config").unwrap_or_default()).unwrap_or_default();
        let is_usable =
            |expected: &&String| !expected.is_empty() && !user.is_empty() && !is_placeholder(expected);
        let expected = options.get(&format!("user_{user}")).filter(is_usable);
        // Compare digests, whose length does not depend on the length of the passwords.
        let digest = |text: &str| Hash::Sha256.digest(text.as_bytes());
        match expected.is_some_and(|expected| digest(expected) == digest(password)) {
            true => Ok(AuthenticatedPrincipal::user(user)),
            false => Err(SaslFailure::invalid_credentials(expected.is_some())),
        }
    }

    fn step_scram(
        &mut self,
        context: AuthenticationContext<'_>,
        hash: Hash,
        message: &str,
    ) -> Result<SaslStep, SaslFailure> {
        let (first, challenge) = match self.scram_challenge.take() {
            Some((first, challenge)) => (first, Some(challenge)),
            None if message.len() > SCRAM_BYTES_MAX => return Err(self.malformed()),
            None => (ClientFirstMessage::parse(message).ok_or_else(|| self.malformed())?, None),
        };
        self.user.clone_from(&first.user);
        // Look up the credential for each message, so that authentication fails if the user is removed during
        // the exchange.
        let (credential, authenticated) = if first.is_token {
            let settings = TokenSettings::from_settings(context.settings)
                .ok_or_else(|| SaslFailure::disclosed("this broker has no delegation tokens"))?;
            let token = context.security.tokens.get(&first.user);
            let token = token.filter(|token| guard!(TokenNotExpired, context.now < token.expires));
            let authenticated = token.map(|token| AuthenticatedPrincipal {
                principal: token.owner.clone(),
                is_token: true,
                expires: Some(token.expires),
                message: String::new(),
                signing_key: None,
            });
            (settings.credential(hash, &first.user), authenticated)
        } else {
            let (credential, is_known) = context.security.credential(hash, &first.user);
            (credential, is_known.then(|| AuthenticatedPrincipal::user(&first.user)))
        };
        let Some(challenge) = challenge else {
            let challenge = first.challenge(&credential, context.nonce);
            self.scram_challenge = Some((first, challenge.clone()));
            return Ok(SaslStep::Challenge(challenge));
        };
        match (first.verify(hash, &credential, &challenge, message), authenticated) {
            (Some(message), Some(authenticated)) => {
                Ok(SaslStep::Authenticated(AuthenticatedPrincipal { message, ..authenticated }))
            }
            (Some(_), None) => Err(SaslFailure::disclosed("the delegation token has expired")),
            (None, authenticated) => Err(SaslFailure::invalid_credentials(authenticated.is_some())),
        }
    }

    fn authenticate_bearer(
        &mut self,
        context: AuthenticationContext<'_>,
        message: &str,
    ) -> Result<AuthenticatedPrincipal, SaslFailure> {
        let (authorization_id, pairs) = split_header(message).ok_or_else(|| self.malformed())?;
        let auth = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
        let (_, token) = auth
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .ok_or_else(|| self.malformed())?;
        let validator = context.bearer_validator.ok_or_else(|| {
            SaslFailure::disclosed("the broker was started without OAUTHBEARER on this listener")
        })?;
        let OAuthClaims { user, expires, signing_key, .. } = validator
            .verify(token.trim(), context.now)
            .and_then(OAuthClaims::require_unbound)
            .map_err(|rejection| SaslFailure::disclosed(rejection.to_string()))?;
        self.user = user;
        check_authorization_id(authorization_id.as_deref(), &self.user)?;
        Ok(AuthenticatedPrincipal {
            expires: Some(expires),
            signing_key: Some(signing_key),
            ..AuthenticatedPrincipal::user(&self.user)
        })
    }
}

fn check_authorization_id(authorization_id: Option<&str>, user: &str) -> Result<(), SaslFailure> {
    match authorization_id.is_none_or(|other| other == user) {
        true => Ok(()),
        false => Err(SaslFailure::disclosed("the authorization id names another user")),
    }
}
