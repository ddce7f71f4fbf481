//! SASL OAUTHBEARER with an identity provider (KIP-768). Brokers validate tokens with the provider's keys, and
//! clients request tokens from the provider.

use crate::error::{OAuthError, ProviderError};
use crate::jwt::{self, JsonWebKey, SignedToken};
use crate::{ascii_text, read_file};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::TokenSource;
use highwater_core::config::{ConfigMap, split_list};
use highwater_core::security::sasl::{
    BearerValidator, BoundUsers, KEY_CLAIM, OAuthClaims, SigningKeyId, TokenRejection,
};
use highwater_core::security::{ListenerSettings, Secret, jaas};
use highwater_core::time::Timestamp;
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The minimum time between two downloads of the identity provider's keys when the broker refreshes them ahead
/// of schedule. It does so after a download has failed, or after no key has verified a token's signature. A
/// shorter configured refresh interval takes precedence. HTTP requests with an unknown key wait for this download.
const DOWNLOAD_INTERVAL_MIN: Duration = Duration::from_secs(3);
/// The interval between attempts to download the identity provider's keys while none are loaded. It is short
/// because no OAUTHBEARER client can authenticate until then.
const INITIAL_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The location from which an OAuth key set or token is read: a local file or an HTTP(S) URL.
#[derive(Debug)]
enum ProviderEndpoint {
    File(String),
    Http(ureq::Agent, String),
}

impl ProviderEndpoint {
    /// Parses the `file:`, `http://` or `https://` URL of an OAuth identity provider's key set or token
    /// endpoint. `options` holds the options of `sasl.jaas.config`. As in Kafka, they specify the trust store
    /// for HTTPS connections to the provider.
    fn from_url(url: &str, options: &ConfigMap) -> Result<Self, OAuthError> {
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Self::File(path.strip_prefix("//").unwrap_or(path).to_owned()));
        }
        if !url.starts_with("http://") && !url.starts_with("https://") {
            return Err(OAuthError::UnknownScheme { url: url.to_owned() });
        }
        let config = ureq::Agent::config_builder()
            .tls_config(crate::http::tls_config(options)?)
            .https_only(!url.starts_with("http:"))
            .timeout_global(Some(REQUEST_TIMEOUT));
        Ok(Self::Http(config.build().into(), url.to_owned()))
    }
}

fn parse_json(bytes: &[u8]) -> Result<Value, ProviderError> {
    serde_json::from_str(&ascii_text(bytes)).map_err(ProviderError::NotJson)
}

fn parse_json_response(
    response: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<Value, ProviderError> {
    parse_json(&response?.into_body().read_to_vec()?)
}

/// The result of the last successful load of the identity provider's keys.
#[derive(Debug, Default)]
struct KeySet {
    keys: Vec<JsonWebKey>,
    /// The value of [`ReloadState::attempts`] for that load, or 0 if no load has succeeded.
    version: u64,
}

/// Schedules the loads of the identity provider's keys. Its lock is never held during a load.
#[derive(Debug)]
struct ReloadState {
    /// The number of loads that have started.
    attempts: u64,
    last_started_at: Instant,
    /// Whether a token with an unknown key has arrived since the last load started.
    is_requested: bool,
    last_error: Option<Arc<OAuthError>>,
}

/// Validates OAuth bearer tokens for a listener. Holds the identity provider's JSON Web Key Set and the
/// expected issuer and audiences.
#[derive(Debug)]
pub struct JwksValidator {
    origin: String,
    source: ProviderEndpoint,
    key_set: RwLock<KeySet>,
    interval: Duration,
    reload: Mutex<ReloadState>,
    audiences: Vec<String>,
    allows_unverified_audience: bool,
    bound_users: BoundUsers,
    issuer: Option<String>,
    user_claim: String,
    skew_ms: i64,
}

impl JwksValidator {
    /// Creates a validator and loads the provider's keys. Blocks. An unreadable key file is an error, but a
    /// failed download or an empty key set is only logged, and [`JwksValidator::refresh`] retries it.
    pub fn load(settings: ListenerSettings<'_>) -> Result<Self, OAuthError> {
        let (setting, url) = settings.find("sasl.oauthbearer.jwks.endpoint.url").unwrap_or_default();
        let audiences = split_list(settings.text("sasl.oauthbearer.expected.audience").unwrap_or_default());
        let jwks = Self {
            origin: format!("{setting}={url}"),
            source: ProviderEndpoint::from_url(
                url,
                &jaas::options(settings.text("sasl.jaas.config").unwrap_or_default())?,
            )?,
            key_set: RwLock::default(),
            interval: Duration::from_millis(
                settings.number("sasl.oauthbearer.jwks.endpoint.refresh.ms").unsigned_abs(),
            ),
            reload: Mutex::new(ReloadState {
                attempts: 0,
                last_started_at: Instant::now(),
                is_requested: false,
                last_error: None,
            }),
            allows_unverified_audience: settings.text("sasl.oauthbearer.allow.unverified.audience")
                == Some("true"),
            bound_users: BoundUsers::from_settings(settings),
            audiences: audiences.map(str::to_owned).collect(),
            issuer: settings.text("sasl.oauthbearer.expected.issuer").map(str::to_owned),
            user_claim: settings.text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            skew_ms: settings.number("sasl.oauthbearer.clock.skew.seconds") * 1000,
        };
        match (jwks.load_keys(), &jwks.source) {
            (Err(reason), ProviderEndpoint::File(_)) if !jwks.has_keys() => return Err(reason),
            // The provider may be starting at the same time as this node, or may even depend on it.
            (Err(reason), _) => {
                tracing::warn!(
                    "{reason}; OAUTHBEARER authentication is unavailable until the provider's keys are loaded"
                );
            }
            (Ok(()), _) => {}
        }
        Ok(jwks)
    }

    /// Reloads the provider's keys: from a file on every call, from a URL only when a download is due. Returns
    /// the outcome of the latest reload. If the key set cannot be read, the previous keys remain in use. Blocks.
    pub fn refresh(&self) -> Result<(), Arc<OAuthError>> {
        if self.is_reload_due() {
            let error = self.load_keys().err().map(Arc::new);
            self.reload.lock().last_error = error;
        }
        self.reload.lock().last_error.clone().map_or(Ok(()), Err)
    }

    /// Whether the validator has no key, so that it accepts no token.
    pub fn is_empty(&self) -> bool {
        self.key_set.read().keys.is_empty()
    }

    fn is_reload_due(&self) -> bool {
        let has_keys = self.has_keys();
        let is_empty = self.is_empty();
        let reload = self.reload.lock();
        let interval = if !has_keys {
            INITIAL_RETRY_INTERVAL
        } else if is_empty || reload.is_requested || reload.last_error.is_some() {
            DOWNLOAD_INTERVAL_MIN.min(self.interval)
        } else {
            self.interval
        };
        matches!(self.source, ProviderEndpoint::File(_)) || reload.last_started_at.elapsed() >= interval
    }

    fn load_keys(&self) -> Result<(), OAuthError> {
        let version = {
            let mut reload = self.reload.lock();
            reload.attempts += 1;
            reload.last_started_at = Instant::now();
            reload.is_requested = false;
            reload.attempts
        };
        let set = match &self.source {
            ProviderEndpoint::File(path) => {
                read_file(path).map_err(ProviderError::File).and_then(|bytes| parse_json(&bytes))
            }
            ProviderEndpoint::Http(agent, url) => parse_json_response(agent.get(url).call()),
        };
        let with_origin = |source| OAuthError::KeySet { origin: self.origin.clone(), source };
        let set = set.map_err(with_origin)?;
        let entries = set["keys"].as_array().ok_or_else(|| with_origin(ProviderError::NoKeyList))?;
        // An empty list is a valid key set (RFC 7517, section 5), with which a provider withdraws its last key.
        let keys = Vec::from_iter(entries.iter().filter_map(JsonWebKey::from_json));
        let is_empty = keys.is_empty();
        *self.key_set.write() = KeySet { keys, version };
        if is_empty { Err(with_origin(ProviderError::EmptyKeySet)) } else { Ok(()) }
    }

    /// Verifies a token's signature. Requests a reload if the provider may have rotated its keys.
    fn verify_signature(&self, token: &str) -> Result<SignedToken, TokenRejection> {
        let result = jwt::verify_signature(token, &self.key_set.read().keys);
        result.map_err(|error| {
            if !error.may_need_new_key() {
                return TokenRejection::Invalid(error.to_string());
            }
            let mut reload = self.reload.lock();
            reload.is_requested = true;
            // A load that is already in flight may predate the key.
            TokenRejection::UnknownKey { reason: error.to_string(), awaited_version: reload.attempts + 1 }
        })
    }

    fn check_issuer_and_audience(&self, claims: &Value) -> Result<(), TokenRejection> {
        if self.issuer.as_ref().is_some_and(|issuer| claims["iss"] != **issuer) {
            return Err("the token's issuer is not sasl.oauthbearer.expected.issuer".into());
        }
        let is_expected = |audience: &Value| self.audiences.iter().any(|expected| *audience == **expected);
        let has_expected_audience = match &claims["aud"] {
            audience if self.audiences.is_empty() => audience.is_null() || self.allows_unverified_audience,
            Value::Array(audiences) => audiences.iter().any(is_expected),
            audience => is_expected(audience),
        };
        if !has_expected_audience {
            return Err("the token's audience is not in sasl.oauthbearer.expected.audience".into());
        }
        Ok(())
    }
}

impl BearerValidator for JwksValidator {
    fn has_keys(&self) -> bool {
        self.key_set_version() > 0
    }

    fn key_set_version(&self) -> u64 {
        self.key_set.read().version
    }

    fn is_withdrawn(&self, key: SigningKeyId) -> bool {
        self.key_set.read().keys.iter().all(|published| published.fingerprint != key)
    }

    fn verify(&self, token: &str, now: Timestamp) -> Result<OAuthClaims, TokenRejection> {
        let SignedToken { claims, signing_key } = self.verify_signature(token)?;
        self.check_issuer_and_audience(&claims)?;
        let ms = |claim: &str| {
            claims[claim]
                .as_f64()
                .map(|seconds| (seconds * 1000.0) as i64)
                .ok_or_else(|| TokenRejection::Invalid(format!("the token has no time in the claim {claim}")))
        };
        let expires = Timestamp(ms("exp")?.saturating_add(self.skew_ms));
        if expires <= now {
            return Err("the token has expired".into());
        }
        if claims.get("nbf").is_some() && ms("nbf")? > now.0 + self.skew_ms {
            return Err("the token is not valid yet".into());
        }
        let user = claims[&self.user_claim].as_str().filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| {
            TokenRejection::Invalid(format!("the token lacks the claim {}", self.user_claim))
        })?;
        let claims = OAuthClaims { user: user.to_owned(), expires, key: bound_key(&claims)?, signing_key };
        self.bound_users.check(&claims)?;
        Ok(claims)
    }
}

/// Returns the value of an OAuth token's `highwater_key` claim (`KEY_CLAIM`), the only Kafka record key that
/// the token's holder may write and subscribe to. Returns `None` if the claim is absent.
///
/// Fails unless the claim is a non-empty string or an integer. Providers emit `null` or an empty string for
/// accounts that lack the attribute, and such a token must not be treated as unrestricted.
fn bound_key(claims: &Value) -> Result<Option<String>, TokenRejection> {
    match claims.get(KEY_CLAIM) {
        None => Ok(None),
        Some(Value::String(key)) if !key.is_empty() => Ok(Some(key.clone())),
        Some(Value::Number(key)) if key.is_i64() || key.is_u64() => Ok(Some(key.to_string())),
        Some(_) => Err(TokenRejection::Invalid(format!(
            "the token's claim {KEY_CLAIM} must be one key: a non-empty string, or an integer"
        ))),
    }
}

/// Supplies a client with OAuth tokens, either from a file or through the client credentials grant (RFC 6749).
#[derive(Debug)]
pub(crate) struct TokenEndpoint {
    source: ProviderEndpoint,
    credentials: Secret,
    scope: Option<String>,
    /// The OAuth token that the identity provider issued last, and the instant until which the client reuses
    /// it: halfway through the token's lifetime.
    cached: Mutex<Option<(Secret, Instant)>>,
}

impl TokenEndpoint {
    const URL: &str = "sasl.oauthbearer.token.endpoint.url";

    pub(crate) fn from_settings(
        settings: ListenerSettings<'_>,
        options: &ConfigMap,
    ) -> Result<Self, OAuthError> {
        let lookup = |name: &str, option: &str| {
            let names = ["client.credentials.", ""].map(|infix| format!("sasl.oauthbearer.{infix}{name}"));
            names
                .iter()
                .find_map(|name| settings.text(name))
                .or_else(|| options.get(option).map(String::as_str))
        };
        let credentials = [lookup("client.id", "clientId"), lookup("client.secret", "clientSecret")]
            .map(Option::unwrap_or_default);
        Ok(Self {
            source: ProviderEndpoint::from_url(
                settings.text(Self::URL).ok_or(OAuthError::MissingSetting(Self::URL))?,
                options,
            )?,
            credentials: Secret(credentials.join(":").into()),
            scope: lookup("scope", "scope").map(str::to_owned),
            cached: Mutex::default(),
        })
    }

    fn fetch_token(&self) -> Result<String, ProviderError> {
        let (agent, url) = match &self.source {
            ProviderEndpoint::File(path) => return Ok(ascii_text(&read_file(path)?).trim().to_owned()),
            ProviderEndpoint::Http(agent, url) => (agent, url),
        };
        let mut cached = self.cached.lock();
        if let Some((token, _)) = cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(ascii_text(&token.0));
        }
        let form = [("grant_type", "client_credentials")]
            .into_iter()
            .chain(self.scope.as_deref().map(|scope| ("scope", scope)));
        let request = agent
            .post(url)
            .header("Authorization", format!("Basic {}", BASE64_STANDARD.encode(&self.credentials.0)));
        let response = parse_json_response(request.send_form(form))?;
        let token = response["access_token"].as_str().ok_or(ProviderError::NoAccessToken)?;
        let cache_ttl = Duration::from_secs(response["expires_in"].as_u64().unwrap_or_default() / 2);
        *cached = Instant::now().checked_add(cache_ttl).map(|until| (token.into(), until));
        Ok(token.to_owned())
    }
}

impl TokenSource for TokenEndpoint {
    #[expect(clippy::disallowed_methods, reason = "the simulator has no identity provider")]
    fn token(self: Arc<Self>) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send>> {
        Box::pin(async move {
            let result = tokio::task::spawn_blocking(move || self.fetch_token())
                .await
                .map_err(|error| error.to_string())?;
            result.map_err(|reason| format!("{} gives no token: {reason}", Self::URL))
        })
    }
}
