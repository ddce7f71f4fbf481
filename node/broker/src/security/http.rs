//! Authenticates HTTP clients. The Basic scheme accepts PLAIN and SCRAM passwords, and the Bearer scheme
//! accepts OAUTHBEARER tokens.
//!
//! The credentials of every request are checked. The web UI and event streams retain an [`HttpLogin`], which
//! expires or is revoked like the authentication of a Kafka connection.

use super::NodeSecurity;
use super::admission::{Admission, LoginMethod};
use super::bound_users::AnnouncedBoundUsers;
use super::revocation::{AccountStatus, AuthenticatedAccount, UserPasswords};
use super::tokens::{SigningKey, TokenOutcome};
use crate::config::{ADMIN_LISTENER, HTTP_LISTENER, HttpAccess};
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedPool, TimeSlicedTask};
use highwater_core::metadata::MetadataImage;
use highwater_core::security::sasl::{
    AuthenticationContext, Mechanism, OAuthClaims, SaslExchange, SaslStep, TokenRejection,
};
use highwater_core::security::scram::{Hash, ScramCredential};
use highwater_core::security::{ANONYMOUS, Secret, quoted};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_registry::{RegistryApiError, RegistryErrorCode};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;

/// The client id under which quotas apply to callers of the HTTP port. It is also the prefix of the ids of the
/// node's internal clients for those callers.
pub const HTTP_CLIENT_ID: &str = "highwater-http";

/// The reason why an HTTP client's credentials are rejected. The messages are safe to show to the client.
#[derive(Debug, thiserror::Error)]
enum CredentialsRejection {
    #[error("the user name or the password is wrong")]
    WrongPassword,
    #[error(
        "this port cannot verify tokens; send none, or start the node with OAUTHBEARER in \
         {prefix}sasl.enabled.mechanisms"
    )]
    TokensDisabled { prefix: String },
    #[error(transparent)]
    Token(TokenRejection),
}

/// The credentials from an HTTP `Authorization` header.
pub enum HttpCredentials {
    /// A user name and password.
    Basic(String, String),
    /// A bearer token from the OAuth provider.
    Bearer(String),
}

impl std::fmt::Debug for HttpCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpCredentials")
    }
}

/// The remote end of an HTTP connection.
#[derive(Clone, Debug)]
pub struct HttpClient {
    /// The client's IP address.
    pub host: IpAddr,
    /// The user named by the client's TLS certificate, if it presented one.
    pub certificate_user: Option<String>,
}

/// The authenticated identity of an HTTP client, with the conditions under which it stays valid.
#[derive(Clone, Debug)]
pub struct HttpLogin {
    /// The authenticated principal, such as `User:ada`.
    pub principal: Arc<str>,
    /// The only Kafka record key that the client may write and subscribe to, if its OAuth token has this
    /// restriction. Only the HTTP port for records accepts such a token.
    pub key: Option<String>,
    /// After password authentication, the shared status that shows whether the account has been removed.
    account_status: Option<Arc<AccountStatus>>,
    /// After token authentication, the token's expiry time.
    expires: Option<Timestamp>,
    /// After token authentication, the key that signed the token.
    signing_key: Option<SigningKey>,
    /// After authentication with a token that is not bound to a key, the users who may not use such a token.
    bound_users: Option<Arc<AnnouncedBoundUsers>>,
    /// The shared status that shows whether the port still accepts the client's authentication method.
    admission_status: Option<Arc<AccountStatus>>,
}

impl HttpLogin {
    fn for_user(user: &str) -> Self {
        Self::permanent(format!("User:{user}").into())
    }

    fn from_claims(OAuthClaims { user, expires, key, .. }: OAuthClaims, signing_key: SigningKey) -> Self {
        Self { key, expires: Some(expires), signing_key: Some(signing_key), ..Self::for_user(&user) }
    }

    /// Creates a login that depends on no password or token checked by this node, and therefore never expires.
    pub const fn permanent(principal: Arc<str>) -> Self {
        Self {
            principal,
            key: None,
            account_status: None,
            expires: None,
            signing_key: None,
            bound_users: None,
            admission_status: None,
        }
    }

    /// Whether the client authenticated with a token, so that the login expires.
    pub const fn is_token_based(&self) -> bool {
        self.expires.is_some()
    }

    /// Whether the client authenticated with a password or token, and not only with a certificate.
    pub const fn has_credentials(&self) -> bool {
        self.account_status.is_some() || self.expires.is_some()
    }

    /// Whether the OAuth provider has withdrawn the key that signed the client's token.
    pub fn is_signing_key_withdrawn(&self) -> bool {
        self.signing_key.as_ref().is_some_and(SigningKey::is_withdrawn)
    }

    /// Whether the authentication settings have changed so that the port would no longer admit the client.
    pub fn is_excluded_by_settings(&self) -> bool {
        self.admission_status.as_ref().is_some_and(|status| status.is_revoked())
            || self.bound_users.as_ref().is_some_and(|users| users.requires_key(&self.principal))
    }

    /// Whether the login is still valid: the settings admit it, its account exists, its token has not expired, and
    /// the token's signing key is still published.
    pub fn is_valid(&self, now: Timestamp) -> bool {
        let is_revoked =
            self.account_status.as_ref().is_some_and(|account_status| account_status.is_revoked());
        !is_revoked
            && !self.is_excluded_by_settings()
            && !self.is_signing_key_withdrawn()
            && self.expires.is_none_or(|end| now < end)
    }
}

/// A cache of verified SCRAM passwords, because a full SCRAM check takes milliseconds. Maps a hash algorithm
/// and user to the credential that matched and a cheap digest of the password. It has at most one entry per
/// algorithm for each user that has ever existed.
pub(super) type VerifiedPasswords = SortedMap<(Hash, String), (ScramCredential, Secret)>;

/// A task that checks one password against one SCRAM credential, off the async runtime.
struct ScramPasswordCheck {
    image: Arc<MetadataImage>,
    account: (Hash, String),
    password: String,
    is_correct: bool,
    sender: oneshot::Sender<bool>,
}

impl TimeSlicedTask for ScramPasswordCheck {
    fn step(&mut self) -> bool {
        self.is_correct = self.image.security().has_password(self.account.0, &self.account.1, &self.password);
        false
    }

    fn is_awaited(&self) -> bool {
        !self.sender.is_closed()
    }

    fn finish(self, _: Result<(), TaskAborted>) {
        // The client may have disconnected.
        let _ = self.sender.send(self.is_correct);
    }
}

impl NodeSecurity {
    /// Returns the SASL mechanisms whose passwords and tokens an HTTP port accepts.
    pub fn mechanisms_over_http(&self, access: &HttpAccess) -> Vec<Mechanism> {
        let image = self.view.image();
        let auth_methods = access.auth_methods(self.settings(&image, access.port));
        let listeners = auth_methods.credentials.iter().chain(&auth_methods.certified_credentials);
        listeners.flat_map(|listener| self.settings(&image, listener).mechanisms()).collect()
    }

    /// Authenticates an HTTP client by its password, token or TLS certificate, and returns its login.
    ///
    /// An HTTP port accepts the authentication methods of certain Kafka listeners, and the client gets the same
    /// principal as it would there. A client without a usable credential or certificate is anonymous if the
    /// port needs no login. Otherwise, and for wrong credentials, this fails with `Unauthenticated`.
    pub(crate) async fn authenticate_http_client(
        &self,
        pool: &TimeSlicedPool,
        access: &HttpAccess,
        client: &HttpClient,
        credentials: Option<HttpCredentials>,
    ) -> Result<HttpLogin, RegistryApiError> {
        let (mut login, method) = self.identify_http_client(pool, access, client, credentials).await?;
        if method == LoginMethod::Anonymous && !access.has_tls(self.view.static_config()) {
            // No dynamic setting of such a port affects anonymous clients.
            return Ok(login);
        }
        let admission =
            Admission { access: access.clone(), has_certificate: client.certificate_user.is_some(), method };
        login.admission_status = Some(self.register_account(AuthenticatedAccount::HttpAdmission(admission)));
        if login.is_excluded_by_settings() {
            let message = "The port's authentication settings have changed. Connect again, with a client \
                certificate if the port now requires one.";
            return Err(RegistryApiError::new(RegistryErrorCode::Unauthenticated, message));
        }
        Ok(login)
    }

    async fn identify_http_client(
        &self,
        pool: &TimeSlicedPool,
        access: &HttpAccess,
        client: &HttpClient,
        credentials: Option<HttpCredentials>,
    ) -> Result<(HttpLogin, LoginMethod), RegistryApiError> {
        let auth_methods = access.auth_methods(self.settings(&self.view.image(), access.port));
        let mut listeners = auth_methods.credentials.clone();
        if client.certificate_user.is_some() {
            listeners.extend(&auth_methods.certified_credentials);
        }
        match (credentials, &client.certificate_user) {
            (Some(credentials), _) if !listeners.is_empty() => {
                self.verify_http_credentials(pool, access, &listeners, client.host, credentials).await
            }
            // A token may restrict its holder, so neither a certificate nor anonymous access replaces it. In the
            // web UI, the Bearer scheme also carries the admin password.
            (Some(token @ HttpCredentials::Bearer(_)), user)
                if access.port != ADMIN_LISTENER && (user.is_some() || !access.needs_login) =>
            {
                self.verify_http_credentials(pool, access, &[], client.host, token).await
            }
            (_, Some(user)) if auth_methods.accepts_certificate => {
                Ok((HttpLogin::for_user(user), LoginMethod::Certificate))
            }
            _ if !access.needs_login => Ok((HttpLogin::permanent(ANONYMOUS.into()), LoginMethod::Anonymous)),
            _ if auth_methods.is_empty() => {
                let message = format!("This port admits {}.", access.locked_out_description());
                Err(RegistryApiError::new(RegistryErrorCode::Unauthenticated, message))
            }
            _ => {
                let mut sentences = vec![format!(
                    "This port needs the credentials of a broker user: {}.",
                    auth_methods.description(self.settings(&self.view.image(), access.port))
                )];
                if !listeners.is_empty() {
                    sentences.push("Send a password as Basic, or a token as Bearer.".to_owned());
                }
                if client.certificate_user.is_none() && auth_methods.uses_certificates() {
                    let port = access.port.to_ascii_lowercase();
                    let setting = format!("highwater.{port}.tls");
                    sentences.push(if access.has_tls(self.view.static_config()) {
                        "No certificate came. Give your client one, as with curl's --cert.".to_owned()
                    } else {
                        format!(
                            "No certificate came. Clients can show one only if the node has {setting}=true."
                        )
                    });
                }
                Err(RegistryApiError::new(RegistryErrorCode::Unauthenticated, sentences.join(" ")))
            }
        }
    }

    /// Verifies an HTTP client's password or token against the SASL mechanisms of `listeners`. As with SASL,
    /// the result is delayed if this attempt or a recent one failed. A valid token is never delayed.
    async fn verify_http_credentials(
        &self,
        pool: &TimeSlicedPool,
        access: &HttpAccess,
        listeners: &[&str],
        host: IpAddr,
        credentials: HttpCredentials,
    ) -> Result<(HttpLogin, LoginMethod), RegistryApiError> {
        let image = self.view.image();
        let mut offered = Vec::new();
        for listener in listeners {
            let settings = self.settings(&image, listener);
            offered.extend(settings.mechanisms().map(|mechanism| (*listener, mechanism)));
        }
        let (claimed_user, result) = match &credentials {
            HttpCredentials::Basic(user, password) => {
                let method = self.check_password(pool, &image, &offered, user, password).await;
                let login = |method| {
                    let passwords = UserPasswords {
                        user: user.clone(),
                        scram_hashes: Hash::ALL.into(),
                        plain_listeners: listeners.iter().copied().map(Arc::from).collect(),
                    };
                    let account_status = Some(self.register_password(&image, passwords));
                    (HttpLogin { account_status, ..HttpLogin::for_user(user) }, method)
                };
                (user.as_str(), method.map(login))
            }
            HttpCredentials::Bearer(token) => match self.check_token(access, &offered, token).await? {
                // A signature cannot be guessed, so a valid token is never delayed, even if other clients of
                // the same proxy sent expired ones.
                Ok(login) => return Ok(login),
                Err(reason) => ("", Err(reason)),
            },
        };
        let clock = self.view.clock().steady();
        let delay_multiplier = self.failed_attempts.lock().record_attempt(
            self.view.clock().mono(),
            host,
            claimed_user,
            result.is_err(),
        );
        if delay_multiplier > 0 {
            let listener = listeners.first().copied().unwrap_or_default();
            let delay_ms =
                self.settings(&image, listener).number("connection.failed.authentication.delay.ms");
            clock.sleep(Duration::from_millis(delay_ms.unsigned_abs()) * delay_multiplier).await;
        }
        result.map_err(|reason| {
            self.counters.failed_authentications.fetch_add(1, Relaxed);
            let due = self.denial_log_limiter.lock().try_log(self.view.clock().mono(), format!("login from {host}"));
            if let Some(suppressed) = due {
                tracing::warn!(suppressed, user = %quoted(claimed_user), "authentication failed at {} from {host}: {reason}", access.title());
            }
            RegistryApiError::new(RegistryErrorCode::Unauthenticated, format!("Authentication failed: {reason}."))
        })
    }

    /// Checks a password against the offered PLAIN and SCRAM mechanisms. Returns the one that matches.
    async fn check_password(
        &self,
        pool: &TimeSlicedPool,
        image: &Arc<MetadataImage>,
        offered: &[(&str, Mechanism)],
        user: &str,
        password: &str,
    ) -> Result<LoginMethod, CredentialsRejection> {
        let mut hashes = SortedSet::new();
        for (listener, mechanism) in offered {
            match mechanism {
                Mechanism::Plain if self.is_valid_plain_password(image, listener, user, password) => {
                    return Ok(LoginMethod::Sasl {
                        mechanism: mechanism.name(),
                        listener: Some((*listener).into()),
                    });
                }
                Mechanism::Scram(hash) => drop(hashes.insert(*hash)),
                Mechanism::Plain | Mechanism::OAuthBearer => {}
            }
        }
        let scram = |hash| LoginMethod::Sasl { mechanism: Mechanism::Scram(hash).name(), listener: None };
        let digest = Secret(Hash::Sha256.salted_password(password.as_bytes(), user.as_bytes(), 1));
        let accounts = Vec::from_iter(hashes.iter().map(|hash| (*hash, user.to_owned())));
        let credential = |account| image.security().credentials.get(account);
        let is_cached = |account| {
            let cache = self.verified_passwords.lock();
            cache.get(account).is_some_and(|(cached_credential, cached_digest)| {
                Some(cached_credential) == credential(account) && *cached_digest == digest
            })
        };
        if let Some((hash, _)) = accounts.iter().find(|account| is_cached(*account)) {
            return Ok(scram(*hash));
        }
        for account in &accounts {
            let (sender, is_correct) = oneshot::channel();
            let (image, password) = (image.clone(), password.to_owned());
            pool.submit(ScramPasswordCheck {
                image,
                account: account.clone(),
                password,
                is_correct: false,
                sender,
            });
            if let (Ok(true), Some(credential)) = (is_correct.await, credential(account)) {
                self.verified_passwords.lock().insert(account.clone(), (credential.clone(), digest));
                return Ok(scram(account.0));
            }
        }
        Err(CredentialsRejection::WrongPassword)
    }

    fn is_valid_plain_password(
        &self,
        image: &MetadataImage,
        listener: &str,
        user: &str,
        password: &str,
    ) -> bool {
        let context = AuthenticationContext {
            settings: self.settings(image, listener).with_mechanism(Mechanism::Plain),
            security: image.security(),
            bearer_validator: None,
            now: self.view.clock().timestamp(),
            nonce: "",
        };
        let message = format!("\0{user}\0{password}");
        matches!(
            SaslExchange::new(Mechanism::Plain).step(context, message.as_bytes()),
            Ok(SaslStep::Authenticated(_))
        )
    }

    /// Verifies a bearer token. The inner error means that authentication failed, after which clients give up.
    /// The outer error means that the token cannot be checked yet, and clients retry.
    async fn check_token(
        &self,
        access: &HttpAccess,
        offered: &[(&str, Mechanism)],
        token: &str,
    ) -> Result<Result<(HttpLogin, LoginMethod), CredentialsRejection>, RegistryApiError> {
        let listeners = offered.iter().filter(|(_, mechanism)| *mechanism == Mechanism::OAuthBearer);
        let validators = Vec::from_iter(
            listeners.filter_map(|(listener, _)| self.bearer_validators.lock().get(*listener).cloned()),
        );
        if validators.is_empty() {
            let prefix = match access.port {
                ADMIN_LISTENER => String::new(),
                port => format!("listener.name.{}.", port.to_ascii_lowercase()),
            };
            return Ok(Err(CredentialsRejection::TokensDisabled { prefix }));
        }
        let login = match self.verify_token(&validators, token).await {
            TokenOutcome::Accepted(claims, key) if access.port == HTTP_LISTENER => {
                Ok(self.token_login(claims, key))
            }
            TokenOutcome::Accepted(claims, key) => {
                claims.require_unbound().map(|claims| self.token_login(claims, key))
            }
            TokenOutcome::Rejected(rejection) => Err(rejection),
            TokenOutcome::KeysUnavailable => {
                let message =
                    "This node cannot load the OAuth provider's current keys to verify the token. Try again.";
                return Err(RegistryApiError::new(RegistryErrorCode::Internal, message));
            }
        };
        Ok(login.map_err(CredentialsRejection::Token))
    }

    fn token_login(&self, claims: OAuthClaims, key: SigningKey) -> (HttpLogin, LoginMethod) {
        let validators = self.bearer_validators.lock();
        let accepting = validators.iter().find(|(_, validator)| Arc::ptr_eq(validator, &key.validator));
        let listener = accepting.map(|(listener, _)| Arc::from(listener.as_str()));
        let method = LoginMethod::Sasl { mechanism: Mechanism::OAuthBearer.name(), listener };
        let bound_users = claims.key.is_none().then(|| self.bound_users.clone());
        (HttpLogin { bound_users, ..HttpLogin::from_claims(claims, key) }, method)
    }
}
