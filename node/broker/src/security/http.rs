//! Logins of HTTP clients. Basic takes the passwords of PLAIN and SCRAM, and Bearer the tokens of OAUTHBEARER.
//!
//! The credentials of every request are checked. The web UI and streams keep an [`HttpLogin`], which ends as a connection's would.

use super::NodeSecurity;
use super::revocation::{Account, Standing};
use crate::config::{HTTP_LISTENER, HttpAccess};
use crate::runtime::turns::{Steps, Turns, Unfinished};
use highwater_core::metadata::MetadataImage;
use highwater_core::security::sasl::{Claims, Exchange, Mechanism, Realm, Step};
use highwater_core::security::scram::{Credential, Hash};
use highwater_core::security::{ANONYMOUS, Secret, quoted};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_registry::{Code, Problem};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;

/// The client id under which callers of the HTTP port have quotas. Those of the node's own clients for them begin with it.
pub const HTTP_CLIENT_ID: &str = "highwater-http";

/// What the header `Authorization` holds.
pub enum HttpCredentials {
    /// A user with a password.
    Basic(String, String),
    /// A token of the OAuth provider.
    Bearer(String),
}

impl std::fmt::Debug for HttpCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpCredentials")
    }
}

/// The other end of an HTTP connection.
#[derive(Clone, Debug)]
pub struct HttpClient {
    /// Where it is.
    pub host: IpAddr,
    /// The user that its certificate names.
    pub certified: Option<String>,
}

/// Who an HTTP client has proved to be.
#[derive(Clone, Debug)]
pub struct HttpLogin {
    /// Such as `User:ada`.
    pub principal: Arc<str>,
    /// The record key to which its token is bound. Only the port for records admits such a token.
    pub key: Option<String>,
    /// Whether the account of a password is still there.
    standing: Option<Arc<Standing>>,
    /// The end of a token.
    expires: Option<Timestamp>,
}

impl HttpLogin {
    fn of(user: &str) -> Self {
        Self::lasting(format!("User:{user}").into())
    }

    fn of_token(Claims { user, expires, key }: Claims) -> Self {
        Self { key, expires: Some(expires), ..Self::of(&user) }
    }

    /// A login that rests on no password or token of this node's, and so does not end.
    pub const fn lasting(principal: Arc<str>) -> Self {
        Self { principal, key: None, standing: None, expires: None }
    }

    /// Whether it ends because a token expires.
    pub const fn is_by_token(&self) -> bool {
        self.expires.is_some()
    }

    /// Whether a password or a token was checked, and not only a certificate.
    pub const fn is_by_credentials(&self) -> bool {
        self.standing.is_some() || self.expires.is_some()
    }

    /// False once the user is removed, or the token has expired.
    pub fn holds(&self, now: Timestamp) -> bool {
        let is_revoked = self.standing.as_ref().is_some_and(|standing| standing.is_revoked());
        !is_revoked && self.expires.is_none_or(|end| now < end)
    }
}

/// The SCRAM passwords that were right, as a quick digest beside the credential that they fit. SCRAM's own check takes milliseconds.
/// There is at most one entry for each user that has existed.
pub(super) type KnownPasswords = SortedMap<(Hash, String), (Credential, Secret)>;

/// The check of one password against one SCRAM credential.
struct Hashing {
    image: Arc<MetadataImage>,
    account: (Hash, String),
    password: String,
    is_right: bool,
    tell: oneshot::Sender<bool>,
}

impl Steps for Hashing {
    fn step(&mut self) -> bool {
        self.is_right = self.image.security().has_password(self.account.0, &self.account.1, &self.password);
        false
    }

    fn is_awaited(&self) -> bool {
        !self.tell.is_closed()
    }

    fn finish(self, _: Result<(), Unfinished>) {
        // The client may have gone.
        let _ = self.tell.send(self.is_right);
    }
}

impl NodeSecurity {
    /// The mechanisms whose passwords and tokens a port accepts.
    pub fn mechanisms_over_http(&self, access: &HttpAccess) -> Vec<Mechanism> {
        let image = self.view.image();
        let proofs = access.proofs(self.settings(&image, access.port));
        let listeners = proofs.credentials.iter().chain(&proofs.certified_credentials);
        listeners.flat_map(|listener| self.settings(&image, listener).mechanisms()).collect()
    }

    /// The principal that a client would have at one of the listeners, with its certificate and these credentials.
    pub(crate) async fn identify_over_http(
        &self,
        turns: &Turns,
        access: &HttpAccess,
        client: &HttpClient,
        credentials: Option<HttpCredentials>,
    ) -> Result<HttpLogin, Problem> {
        let proofs = access.proofs(self.settings(&self.view.image(), access.port));
        let mut listeners = proofs.credentials.clone();
        if client.certified.is_some() {
            listeners.extend(&proofs.certified_credentials);
        }
        match (credentials, &client.certified) {
            (Some(credentials), _) if !listeners.is_empty() => {
                self.log_in_over_http(turns, access, &listeners, client.host, credentials).await
            }
            (_, Some(user)) if proofs.certificate => Ok(HttpLogin::of(user)),
            _ if !access.needs_login => Ok(HttpLogin::lasting(ANONYMOUS.into())),
            _ if proofs.are_none() => {
                let message = format!("This port admits {}.", access.nobody());
                Err(Problem::new(Code::Unauthenticated, message))
            }
            _ => {
                let mut sentences =
                    vec![format!("This port needs the credentials of a broker user: {}.", proofs.in_words())];
                if !listeners.is_empty() {
                    sentences.push("Send a password as Basic, or a token as Bearer.".to_owned());
                }
                if client.certified.is_none() && proofs.include_certificates() {
                    let port = access.port.to_ascii_lowercase();
                    let setting = format!("highwater.{port}.tls");
                    sentences.push(if self.view.fixed().get(&setting).is_some_and(|value| value == "true") {
                        "No certificate came. Give your client one, as with curl's --cert.".to_owned()
                    } else {
                        format!(
                            "No certificate came. Clients can show one only if the node has {setting}=true."
                        )
                    });
                }
                Err(Problem::new(Code::Unauthenticated, sentences.join(" ")))
            }
        }
    }

    /// The principal that these credentials prove at one of the listeners. After a failure the verdict waits, as with SASL.
    async fn log_in_over_http(
        &self,
        turns: &Turns,
        access: &HttpAccess,
        listeners: &[&str],
        host: IpAddr,
        credentials: HttpCredentials,
    ) -> Result<HttpLogin, Problem> {
        let image = self.view.image();
        let mut offered = Vec::new();
        for listener in listeners {
            let settings = self.settings(&image, listener);
            offered.extend(settings.mechanisms().map(|mechanism| (*listener, mechanism)));
        }
        let (claimed, verdict) = match &credentials {
            HttpCredentials::Basic(user, password) => {
                let account = self.check_password(turns, &image, &offered, user, password).await;
                let login =
                    |account| HttpLogin { standing: Some(self.enter(account)), ..HttpLogin::of(user) };
                (user.as_str(), account.map(login))
            }
            HttpCredentials::Bearer(token) => match self.check_token(access, &offered, token)? {
                // Nobody guesses a signature. So a good token does not wait for the expired ones of others behind its proxy.
                Ok(login) => return Ok(login),
                Err(why) => ("", Err(why)),
            },
        };
        let clock = self.view.clock().steady();
        let delays = self.attempts.lock().delays(self.view.clock().mono(), host, claimed, verdict.is_err());
        if delays > 0 {
            let listener = listeners.first().copied().unwrap_or_default();
            let delay_ms =
                self.settings(&image, listener).number("connection.failed.authentication.delay.ms");
            clock.sleep(Duration::from_millis(delay_ms.unsigned_abs()) * delays).await;
        }
        verdict.map_err(|why| {
            self.counters.logins_failed.fetch_add(1, Relaxed);
            let due = self.refusals.lock().are_due(self.view.clock().mono(), format!("login from {host}"));
            if let Some(suppressed) = due {
                tracing::warn!(suppressed, user = %quoted(claimed), "authentication failed at {} from {host}: {why}", access.title());
            }
            Problem::new(Code::Unauthenticated, format!("Authentication failed: {why}."))
        })
    }

    /// The account, or what the client may know of the failure.
    async fn check_password(
        &self,
        turns: &Turns,
        image: &Arc<MetadataImage>,
        offered: &[(&str, Mechanism)],
        user: &str,
        password: &str,
    ) -> Result<Account, String> {
        let mut hashes = SortedSet::new();
        for (listener, mechanism) in offered {
            match mechanism {
                Mechanism::Plain if self.is_plain_user(image, listener, user, password) => {
                    return Ok(Account::Plain { listener: (*listener).into(), user: user.to_owned() });
                }
                Mechanism::Scram(hash) => drop(hashes.insert(*hash)),
                Mechanism::Plain | Mechanism::OAuthBearer => {}
            }
        }
        let digest = Secret(Hash::Sha256.salted_password(password.as_bytes(), user.as_bytes(), 1));
        let accounts = Vec::from_iter(hashes.iter().map(|hash| (*hash, user.to_owned())));
        let credential = |account| image.security().credentials.get(account);
        let is_known = |account| {
            let known = self.passwords.lock();
            known
                .get(account)
                .is_some_and(|(fitted, right)| Some(fitted) == credential(account) && *right == digest)
        };
        if let Some((hash, _)) = accounts.iter().find(|account| is_known(*account)) {
            return Ok(Account::Scram { hash: *hash, user: user.to_owned() });
        }
        for account in &accounts {
            let (tell, is_right) = oneshot::channel();
            let (image, password) = (image.clone(), password.to_owned());
            turns.submit(Hashing { image, account: account.clone(), password, is_right: false, tell });
            if let (Ok(true), Some(credential)) = (is_right.await, credential(account)) {
                self.passwords.lock().insert(account.clone(), (credential.clone(), digest));
                return Ok(Account::Scram { hash: account.0, user: user.to_owned() });
            }
        }
        Err("the user name or the password is wrong".to_owned())
    }

    fn is_plain_user(&self, image: &MetadataImage, listener: &str, user: &str, password: &str) -> bool {
        let realm = Realm {
            settings: self.settings(image, listener).with(Mechanism::Plain),
            security: image.security(),
            bearers: None,
            now: self.view.clock().timestamp(),
            nonce: "",
        };
        let message = format!("\0{user}\0{password}");
        matches!(Exchange::new(Mechanism::Plain).step(realm, message.as_bytes()), Ok(Step::Proven(_)))
    }

    /// The outer error is no verdict: clients try again after it, and give up after a refused login.
    fn check_token(
        &self,
        access: &HttpAccess,
        offered: &[(&str, Mechanism)],
        token: &str,
    ) -> Result<Result<HttpLogin, String>, Problem> {
        let mut verdict = Err("no listener of this broker has OAUTHBEARER".to_owned());
        for (listener, _) in offered.iter().filter(|(_, mechanism)| *mechanism == Mechanism::OAuthBearer) {
            let Some(validator) = self.bearers.lock().get(*listener).cloned() else { continue };
            if !validator.has_keys() {
                return Err(Problem::new(Code::Internal, "The OAuth provider has not given its keys yet."));
            }
            verdict = validator.verify(token, self.view.clock().timestamp());
            if verdict.is_ok() {
                break;
            }
        }
        if access.port != HTTP_LISTENER {
            verdict = verdict.and_then(Claims::unbound);
        }
        Ok(verdict.map(HttpLogin::of_token))
    }
}
