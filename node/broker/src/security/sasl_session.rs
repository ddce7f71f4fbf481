//! Handles SaslHandshake (17) and SaslAuthenticate (36) on a SASL listener, and decides which other requests
//! may pass (KIP-43, KIP-152, KIP-368).

use super::revocation::{AccountStatus, AuthenticatedAccount, UserPasswords};
use super::tokens::SigningKey;
use super::{NodeSecurity, STALE_METADATA_REASON};
use bytes::Bytes;
use highwater_client::random_text;
use highwater_core::security::quoted;
use highwater_core::security::sasl::{
    AuthenticatedPrincipal, AuthenticationContext, Mechanism, SaslExchange, SaslFailure, SaslStep,
};
use highwater_core::time::Instant;
use highwater_net_tcp::{ConnInfo, LoginPhase, Reply};
use highwater_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use highwater_protocol::{ApiKey, ErrorCode, Message, Reader, ResponseHeader};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The maximum session lifetime (ten years), so that the expiry time cannot overflow any clock.
const SESSION_MS_MAX: i64 = 10 * 365 * 86_400_000;

/// The authentication state of a connection.
///
/// A handshake leads from `AwaitingHandshake` or `Authenticated` to `Authenticating`, and a successful exchange
/// leads to `Authenticated`. A failure, an unexpected request, an expired session or a revoked account leads to
/// `Closing`.
#[derive(Debug)]
enum SaslState {
    /// The client has not sent its first SaslHandshake.
    AwaitingHandshake,
    /// A SASL exchange is in progress, for the first authentication or a re-authentication.
    Authenticating(Box<SaslExchange>),
    /// The client is authenticated until this instant, or indefinitely if it is `None`.
    Authenticated(Option<Instant>),
    /// The connection is about to close.
    Closing,
}

/// The SASL authentication state of one connection, including re-authentication.
#[derive(Debug)]
pub(crate) struct SaslSession {
    security: Arc<NodeSecurity>,
    conn: ConnInfo,
    phase: LoginPhase,
    state: SaslState,
    authenticated: Option<(Mechanism, AuthenticatedPrincipal)>,
    /// The shared flag that shows whether the most recently authenticated account has been revoked. `None`
    /// before authentication and with OAUTHBEARER.
    account_status: Option<Arc<AccountStatus>>,
    /// With OAUTHBEARER, the key that signed the most recent token.
    signing_key: Option<SigningKey>,
}

impl SaslSession {
    /// Creates the SASL state of a new connection. Returns `None` if its listener does not use SASL.
    pub(crate) fn start(security: &Arc<NodeSecurity>, conn: &ConnInfo) -> Option<Box<Self>> {
        let image = security.view.image();
        let settings = security.settings(&image, &conn.listener);
        settings.protocol().has_sasl.then(|| {
            let frame_bytes_max =
                usize::try_from(settings.number("sasl.server.max.receive.size")).unwrap_or(0);
            let phase = LoginPhase { frame_bytes_max, is_raw_sasl: false };
            Box::new(Self {
                security: security.clone(),
                conn: conn.clone(),
                phase,
                state: SaslState::AwaitingHandshake,
                authenticated: None,
                account_status: None,
                signing_key: None,
            })
        })
    }

    pub(crate) fn phase(&self) -> Option<LoginPhase> {
        self.authenticated.is_none().then_some(self.phase)
    }

    pub(crate) fn authenticated(&self) -> Option<&AuthenticatedPrincipal> {
        self.authenticated.as_ref().map(|(_, authenticated)| authenticated)
    }

    /// Handles SASL requests and rejects requests that are not allowed yet. Returns the reply and the delay
    /// before sending it, or `None` if the request may go to its handler.
    pub(crate) fn intercept(
        &mut self,
        header: ResponseHeader,
        body: &Bytes,
        received_at: Instant,
    ) -> Option<(Reply, Duration)> {
        let key = header.key;
        // The state stays `Closing` unless a branch sets another, so no request can pass after a rejection.
        let reply = match (std::mem::replace(&mut self.state, SaslState::Closing), key) {
            (SaslState::AwaitingHandshake | SaslState::Authenticated(_), ApiKey::SaslHandshake) => {
                self.handle_handshake(header, body)
            }
            (SaslState::Authenticating(exchange), ApiKey::SaslAuthenticate) => {
                return Some(self.handle_authenticate(exchange, header, body));
            }
            (_, ApiKey::SaslAuthenticate) => {
                let reason = "SaslAuthenticate came without a SaslHandshake before it";
                reply(header, &error_response(ErrorCode::IllegalSaslState, reason.to_owned()))
                    .then_close(reason)
            }
            (state, _) => {
                let is_allowed = matches!(state, SaslState::AwaitingHandshake) && key == ApiKey::ApiVersions;
                self.state = state;
                if is_allowed {
                    return None;
                }
                self.reject_unless_authenticated(key.name(), received_at)?
            }
        };
        Some((reply, Duration::ZERO))
    }

    /// Returns `None` if the connection is authenticated, its session had not expired at `received_at`, and its
    /// account still exists. Otherwise marks the connection as closing, and returns a reply that closes it.
    /// `request` names the request in the close reason.
    pub(crate) fn reject_unless_authenticated(
        &mut self,
        request: &str,
        received_at: Instant,
    ) -> Option<Reply> {
        let principal = || quoted(self.authenticated().map_or("", |authenticated| &authenticated.principal));
        let reason = match self.state {
            SaslState::Authenticated(_)
                if self.account_status.as_ref().is_some_and(|account_status| account_status.is_revoked()) =>
            {
                format!("the credential with which {} has authenticated was replaced or removed", principal())
            }
            SaslState::Authenticated(_)
                if self.signing_key.as_ref().is_some_and(SigningKey::is_withdrawn) =>
            {
                format!("the OAuth provider has withdrawn the key that signed the token of {}", principal())
            }
            SaslState::Authenticated(_) if self.lacks_required_key_claim() => {
                format!(
                    "highwater.oauth.bound.users of another broker now refuses the token of {}",
                    principal()
                )
            }
            SaslState::Authenticated(Some(end)) if end <= received_at => {
                format!(
                    "the session of {} has expired, and the client has not authenticated again",
                    principal()
                )
            }
            SaslState::Authenticated(_) => return None,
            SaslState::AwaitingHandshake => format!(
                "{request} came without authentication, and this listener has SASL: check the client's security.protocol"
            ),
            SaslState::Authenticating(_) | SaslState::Closing => {
                format!("{request} came before authentication was complete")
            }
        };
        self.state = SaslState::Closing;
        Some(Reply::close(reason))
    }

    fn handle_handshake(&mut self, header: ResponseHeader, body: &Bytes) -> Reply {
        let requested = SaslHandshakeRequest::decode(&mut Reader::new(body), header.version)
            .unwrap_or_default()
            .mechanism;
        let image = self.security.view.image();
        let mut enabled = Vec::from_iter(self.security.settings(&image, &self.conn.listener).mechanisms());
        enabled.retain(|mechanism| self.authenticated.as_ref().is_none_or(|(first, _)| first == mechanism));
        let names = Vec::from_iter(enabled.iter().map(|mechanism| mechanism.name().to_owned()));
        let respond =
            |error_code| reply(header, &SaslHandshakeResponse { error_code, mechanisms: names.clone() });
        match enabled.into_iter().find(|mechanism| mechanism.name() == requested) {
            None => {
                self.security.counters.failed_authentications.fetch_add(1, Relaxed);
                let reason = format!(
                    "authentication failed: the client asks for the mechanism {}, and can have {}",
                    quoted(&requested),
                    names.join(", ")
                );
                respond(ErrorCode::UnsupportedSaslMechanism).then_close(reason)
            }
            Some(_) if header.version == 0 && self.authenticated.is_some() => {
                respond(ErrorCode::IllegalSaslState)
                    .then_close("re-authentication needs version 1 of SaslHandshake")
            }
            Some(Mechanism::Scram(_)) if !self.security.has_current_metadata() => {
                Reply::close(STALE_METADATA_REASON)
            }
            // Clients reconnect after a closed connection, whereas they treat a failed authentication as fatal.
            Some(Mechanism::OAuthBearer) if self.is_missing_oauth_keys() => {
                Reply::close("the OAuth provider has not given its keys yet, so no token can be checked")
            }
            Some(mechanism) => {
                self.phase.is_raw_sasl = header.version == 0;
                self.state = SaslState::Authenticating(Box::new(SaslExchange::new(mechanism)));
                respond(ErrorCode::None)
            }
        }
    }

    /// Whether the client's OAuth token must now be bound to a key. The tokens of Kafka clients never are.
    fn lacks_required_key_claim(&self) -> bool {
        self.signing_key.is_some()
            && self
                .authenticated()
                .is_some_and(|client| self.security.bound_users.requires_key(&client.principal))
    }

    fn is_missing_oauth_keys(&self) -> bool {
        self.security
            .bearer_validators
            .lock()
            .get(&*self.conn.listener)
            .is_some_and(|bearer_validator| !bearer_validator.has_keys())
    }

    fn handle_authenticate(
        &mut self,
        mut exchange: Box<SaslExchange>,
        header: ResponseHeader,
        body: &Bytes,
    ) -> (Reply, Duration) {
        let (security, listener, mechanism) =
            (self.security.clone(), self.conn.listener.clone(), exchange.mechanism);
        let (image, now, bearer_validator) = (
            security.view.image(),
            security.view.clock().now(),
            security.bearer_validators.lock().get(&*listener).cloned(),
        );
        let settings = security.settings(&image, &listener).with_mechanism(mechanism);
        let context = AuthenticationContext {
            settings,
            security: image.security(),
            bearer_validator: bearer_validator.as_deref(),
            now: now.wall,
            nonce: &random_text(),
        };
        let message = match self.phase.is_raw_sasl {
            true => body.clone(),
            false => {
                SaslAuthenticateRequest::decode(&mut Reader::new(body), header.version)
                    .unwrap_or_default()
                    .auth_bytes
            }
        };
        let result = match exchange.step(context, &message) {
            Ok(SaslStep::Challenge(challenge)) => {
                self.state = SaslState::Authenticating(exchange);
                return (self.exchange_reply(header, challenge, 0), Duration::ZERO);
            }
            Ok(SaslStep::Authenticated(authenticated))
                if self.authenticated().is_none_or(|first| first.principal == authenticated.principal) =>
            {
                Ok(authenticated)
            }
            Ok(SaslStep::Authenticated(_)) => {
                Err(SaslFailure::disclosed("a connection cannot change its user"))
            }
            Err(failure) => Err(failure),
        };
        let delay_multiplier = security.failed_attempts.lock().record_attempt(
            now.mono,
            self.conn.peer.ip(),
            &exchange.user,
            result.is_err(),
        );
        let delay = Duration::from_millis(
            settings.number("connection.failed.authentication.delay.ms").unsigned_abs(),
        ) * delay_multiplier;
        let authenticated = match result {
            Ok(authenticated) => authenticated,
            Err(failure) => return (self.fail(header, &exchange, &failure), delay),
        };
        let limits = [
            Some(settings.number("connections.max.reauth.ms")),
            authenticated.expires.map(|end| end.ms_since(now.wall)),
        ];
        let lifetime_ms =
            limits.into_iter().flatten().filter(|ms| *ms > 0).min().map(|ms| ms.min(SESSION_MS_MAX));
        self.state = SaslState::Authenticated(
            lifetime_ms.map(|ms| now.mono + delay + Duration::from_millis(ms.unsigned_abs())),
        );
        tracing::debug!(peer = %self.conn.peer, principal = authenticated.principal, mechanism = mechanism.name(), "authenticated");
        let reply = self.exchange_reply(header, authenticated.message.clone(), lifetime_ms.unwrap_or(0));
        let user = exchange.user;
        let register_password = |user, scram_hashes, plain_listeners| {
            security.register_password(&image, UserPasswords { user, scram_hashes, plain_listeners })
        };
        self.account_status = match mechanism {
            Mechanism::Plain => Some(register_password(user, Vec::new(), vec![listener])),
            Mechanism::Scram(_) if authenticated.is_token => {
                Some(security.register_account(AuthenticatedAccount::Token { id: user }))
            }
            Mechanism::Scram(hash) => Some(register_password(user, vec![hash], Vec::new())),
            // The session ends when its token expires.
            Mechanism::OAuthBearer => None,
        };
        self.signing_key = bearer_validator
            .zip(authenticated.signing_key)
            .map(|(validator, id)| SigningKey { validator, id });
        self.authenticated = Some((mechanism, authenticated));
        (reply, delay)
    }

    fn exchange_reply(&self, header: ResponseHeader, message: String, session_lifetime_ms: i64) -> Reply {
        match self.phase.is_raw_sasl {
            true => Reply::new(message),
            false => reply(
                header,
                &SaslAuthenticateResponse {
                    auth_bytes: message.into(),
                    session_lifetime_ms,
                    ..Default::default()
                },
            ),
        }
    }

    fn fail(&self, header: ResponseHeader, exchange: &SaslExchange, failure: &SaslFailure) -> Reply {
        self.security.counters.failed_authentications.fetch_add(1, Relaxed);
        let mechanism = exchange.mechanism.name();
        let user = if exchange.user.is_empty() {
            String::new()
        } else {
            format!(" for user {}", quoted(&exchange.user))
        };
        let reason = format!("authentication failed{user} by {mechanism}: {}", failure.cause);
        let response = error_response(
            ErrorCode::SaslAuthenticationFailed,
            format!("authentication by {mechanism} has failed: {}", failure.client_message),
        );
        // After a version 0 handshake, the protocol has no way to send an error.
        if self.phase.is_raw_sasl {
            Reply::close(reason)
        } else {
            reply(header, &response).then_close(reason)
        }
    }
}

fn error_response(error_code: ErrorCode, reason: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse { error_code, error_message: Some(reason), ..Default::default() }
}

fn reply(header: ResponseHeader, body: &impl Message) -> Reply {
    header
        .frame(body)
        .map_or_else(|error| Reply::close(error.to_string()), |frame| Reply::framed(frame, Vec::new()))
}
