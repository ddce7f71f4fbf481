//! The broker's side of one login: PLAIN (RFC 4616), SCRAM, or OAUTHBEARER (RFC 7628).

use super::scram::{ClientFirst, Hash, split_header};
use super::{ListenerSettings, Security, TokenSettings, is_placeholder, jaas};
use crate::guard;
use crate::time::Timestamp;

/// What a client hears for a wrong password and for an unknown name.
const WRONG: &str = "the user name or the password is wrong";
/// The longest message that is kept until the next one.
const SCRAM_BYTES_MAX: usize = 8 << 10;

/// A way to log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// With a password of the broker's JAAS settings.
    Plain,
    /// With a password of the metadata, or a delegation token.
    Scram(Hash),
    /// With a signed token of an identity provider.
    OAuthBearer,
}

impl Mechanism {
    /// All that there are here.
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(Hash::Sha256), Self::Scram(Hash::Sha512), Self::OAuthBearer];

    /// Its name in settings and requests.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// The one of this name, or which names there are.
    pub fn of(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            format!("Highwater has no mechanism {name}; it has {}", Self::ALL.map(Self::name).join(", "))
        })
    }
}

/// The claim that binds a token to one record key.
pub const KEY_CLAIM: &str = "highwater_key";

/// What a valid OAuth token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Whose ACLs and quotas apply.
    pub user: String,
    /// When the token expires.
    pub expires: Timestamp,
    /// The only record key that its holder may write and follow.
    pub key: Option<String>,
}

impl Claims {
    /// Refuses a bound token. For ports that do not look at keys, where it would have all permissions of its user.
    pub fn unbound(self) -> Result<Self, String> {
        match self.key {
            None => Ok(self),
            Some(_) => Err(format!(
                "the token has the claim {KEY_CLAIM}, so it works only at the HTTP port for records; use one without that claim here"
            )),
        }
    }
}

/// Checks the tokens of OAUTHBEARER.
pub trait BearerValidator: std::fmt::Debug + Send + Sync {
    /// Whether it has got the provider's keys yet. Until then it can judge no token.
    fn has_keys(&self) -> bool;

    /// What a token says, or why it is refused. Does not block.
    fn verify(&self, token: &str, now: Timestamp) -> Result<Claims, String>;

    /// The user of a token that is not bound to a key, and when it expires.
    fn validate(&self, token: &str, now: Timestamp) -> Result<(String, Timestamp), String> {
        let claims = self.verify(token, now)?.unbound()?;
        Ok((claims.user, claims.expires))
    }
}

/// What a login is checked against.
#[derive(Clone, Copy, Debug)]
pub struct Realm<'a> {
    /// The listener's settings for this mechanism.
    pub settings: ListenerSettings<'a>,
    /// Credentials and tokens.
    pub security: &'a Security,
    /// The listener's check of OAUTHBEARER.
    pub bearers: Option<&'a dyn BearerValidator>,
    /// The time.
    pub now: Timestamp,
    /// Random text that was never used.
    pub nonce: &'a str,
}

/// Who has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proven {
    /// `User:NAME`
    pub principal: String,
    /// Whether by a delegation token.
    pub is_token: bool,
    /// When the proof expires.
    pub expires: Option<Timestamp>,
    /// The last message for the client.
    pub message: String,
}

impl Proven {
    fn user(name: &str) -> Self {
        Self { principal: format!("User:{name}"), is_token: false, expires: None, message: String::new() }
    }
}

/// Why a login has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// For the client.
    pub told: String,
    /// For the operator.
    pub cause: String,
}

impl Failure {
    /// A cause that the client may know.
    pub fn open(cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self { told: cause.clone(), cause }
    }

    fn wrong(is_known: bool) -> Self {
        let cause = if is_known { "the password is wrong" } else { "this mechanism has no such user" };
        Self { told: WRONG.to_owned(), cause: cause.to_owned() }
    }
}

/// What follows from a client's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The client is to answer this.
    Challenge(String),
    /// It is logged in.
    Proven(Proven),
}

/// One login under way.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// What the client has chosen.
    pub mechanism: Mechanism,
    /// Who it claims to be; empty before it has said so.
    pub user: String,
    challenged: Option<(ClientFirst, String)>,
}

impl Exchange {
    /// Before the first message.
    pub const fn new(mechanism: Mechanism) -> Self {
        Self { mechanism, user: String::new(), challenged: None }
    }

    /// Takes the client's next message.
    pub fn step(&mut self, realm: Realm<'_>, message: &[u8]) -> Result<Step, Failure> {
        let message = str::from_utf8(message).map_err(|_| self.malformed())?;
        match self.mechanism {
            Mechanism::Plain => self.plain(realm, message).map(Step::Proven),
            Mechanism::Scram(hash) => self.scram(realm, hash, message),
            Mechanism::OAuthBearer => self.bearer(realm, message).map(Step::Proven),
        }
    }

    fn malformed(&self) -> Failure {
        Failure::open(format!("the client's message is not legal in {}", self.mechanism.name()))
    }

    fn plain(&mut self, realm: Realm<'_>, message: &str) -> Result<Proven, Failure> {
        let [acts_as, user, password] = Vec::from_iter(message.splitn(4, '\0'))[..] else {
            return Err(self.malformed());
        };
        user.clone_into(&mut self.user);
        check_acts_as(Some(acts_as).filter(|name| !name.is_empty()), user)?;
        let options =
            jaas::options(realm.settings.text("sasl.jaas.config").unwrap_or_default()).unwrap_or_default();
        let is_usable = |known: &&String| !known.is_empty() && !user.is_empty() && !is_placeholder(known);
        let known = options.get(&format!("user_{user}")).filter(is_usable);
        // Digests have one length, whatever the passwords have.
        let digest = |text: &str| Hash::Sha256.digest(text.as_bytes());
        match known.is_some_and(|known| digest(known) == digest(password)) {
            true => Ok(Proven::user(user)),
            false => Err(Failure::wrong(known.is_some())),
        }
    }

    fn scram(&mut self, realm: Realm<'_>, hash: Hash, message: &str) -> Result<Step, Failure> {
        let (first, challenge) = match self.challenged.take() {
            Some((first, challenge)) => (first, Some(challenge)),
            None if message.len() > SCRAM_BYTES_MAX => return Err(self.malformed()),
            None => (ClientFirst::parse(message).ok_or_else(|| self.malformed())?, None),
        };
        self.user.clone_from(&first.user);
        // Looked up for each message, so that a login cannot outlast the removal of its user.
        let (credential, proven) = if first.is_token {
            let settings = TokenSettings::of(realm.settings)
                .ok_or_else(|| Failure::open("this broker has no delegation tokens"))?;
            let token = realm.security.tokens.get(&first.user);
            let token = token.filter(|token| guard!(TokenNotExpired, realm.now < token.expires));
            let proven = token.map(|token| Proven {
                principal: token.owner.clone(),
                is_token: true,
                expires: Some(token.expires),
                message: String::new(),
            });
            (settings.credential(hash, &first.user), proven)
        } else {
            let (credential, is_known) = realm.security.credential(hash, &first.user);
            (credential, is_known.then(|| Proven::user(&first.user)))
        };
        let Some(challenge) = challenge else {
            let challenge = first.challenge(&credential, realm.nonce);
            self.challenged = Some((first, challenge.clone()));
            return Ok(Step::Challenge(challenge));
        };
        match (first.verify(hash, &credential, &challenge, message), proven) {
            (Some(message), Some(proven)) => Ok(Step::Proven(Proven { message, ..proven })),
            (Some(_), None) => Err(Failure::open("the delegation token has expired")),
            (None, proven) => Err(Failure::wrong(proven.is_some())),
        }
    }

    fn bearer(&mut self, realm: Realm<'_>, message: &str) -> Result<Proven, Failure> {
        let (acts_as, pairs) = split_header(message).ok_or_else(|| self.malformed())?;
        let auth = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
        let (_, token) = auth
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .ok_or_else(|| self.malformed())?;
        let validator = realm
            .bearers
            .ok_or_else(|| Failure::open("the broker was started without OAUTHBEARER on this listener"))?;
        let (user, expires) = validator.validate(token.trim(), realm.now).map_err(Failure::open)?;
        self.user = user;
        check_acts_as(acts_as.as_deref(), &self.user)?;
        Ok(Proven { expires: Some(expires), ..Proven::user(&self.user) })
    }
}

fn check_acts_as(acts_as: Option<&str>, user: &str) -> Result<(), Failure> {
    match acts_as.is_none_or(|other| other == user) {
        true => Ok(()),
        false => Err(Failure::open("the authorization id names another user")),
    }
}
