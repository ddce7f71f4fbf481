//! Handles SaslHandshake (17) and SaslAuthenticate (36) on a SASL listener, and decides which other requests
//! may pass (KIP-43, KIP-152, KIP-368).

use super::revocation::{Account, Standing};
use super::{NodeSecurity, UNINFORMED};
use bytes::Bytes;
use highwater_client::random_text;
use highwater_core::security::quoted;
use highwater_core::security::sasl::{Exchange, Failure, Mechanism, Proven, Realm, Step};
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
enum Stage {
    /// The client has not sent its first SaslHandshake.
    New,
    /// A SASL exchange is in progress, for the first authentication or a re-authentication.
    Proving(Box<Exchange>),
    /// The client is authenticated until this instant, or indefinitely if it is `None`.
    Open(Option<Instant>),
    /// The connection is about to close.
    Over,
}

/// The SASL authentication state of one connection, including re-authentication.
#[derive(Debug)]
pub(crate) struct Session {
    security: Arc<NodeSecurity>,
    conn: ConnInfo,
    phase: LoginPhase,
    stage: Stage,
    proven: Option<(Mechanism, Proven)>,
    /// The shared status that shows whether the most recently authenticated account has been removed.
    standing: Option<Arc<Standing>>,
}

impl Session {
    /// Creates the session for a new connection. Returns `None` if its listener does not use SASL.
    pub(crate) fn begin(security: &Arc<NodeSecurity>, conn: &ConnInfo) -> Option<Box<Self>> {
        let image = security.view.image();
        let settings = security.settings(&image, &conn.listener);
        settings.protocol().has_sasl.then(|| {
            let frame_bytes_max =
                usize::try_from(settings.number("sasl.server.max.receive.size")).unwrap_or(0);
            let phase = LoginPhase { frame_bytes_max, is_bare: false };
            Box::new(Self {
                security: security.clone(),
                conn: conn.clone(),
                phase,
                stage: Stage::New,
                proven: None,
                standing: None,
            })
        })
    }

    pub(crate) fn phase(&self) -> Option<LoginPhase> {
        self.proven.is_none().then_some(self.phase)
    }

    pub(crate) fn proven(&self) -> Option<&Proven> {
        self.proven.as_ref().map(|(_, proven)| proven)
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
        let reply = match (std::mem::replace(&mut self.stage, Stage::Over), key) {
            (Stage::New | Stage::Open(_), ApiKey::SaslHandshake) => self.shake_hands(header, body),
            (Stage::Proving(exchange), ApiKey::SaslAuthenticate) => {
                return Some(self.prove(exchange, header, body));
            }
            (_, ApiKey::SaslAuthenticate) => {
                let why = "SaslAuthenticate came without a SaslHandshake before it";
                reply(header, &refusal(ErrorCode::IllegalSaslState, why.to_owned())).then_close(why)
            }
            (stage, _) => {
                let passes = matches!(stage, Stage::New) && key == ApiKey::ApiVersions;
                self.stage = stage;
                if passes {
                    return None;
                }
                self.refusal(key.name(), received_at)?
            }
        };
        Some((reply, Duration::ZERO))
    }

    /// Returns a reply that closes the connection, unless it is authenticated and its session is still valid.
    /// `request` names the request in the close reason.
    pub(crate) fn refusal(&mut self, request: &str, received_at: Instant) -> Option<Reply> {
        let who = || quoted(self.proven().map_or("", |proven| &proven.principal));
        let why = match self.stage {
            Stage::Open(_) if self.standing.as_ref().is_some_and(|standing| standing.is_revoked()) => {
                format!("the account with which {} has authenticated was removed", who())
            }
            Stage::Open(Some(end)) if end <= received_at => {
                format!("the session of {} has expired, and the client has not authenticated again", who())
            }
            Stage::Open(_) => return None,
            Stage::New => format!(
                "{request} came without authentication, and this listener has SASL: check the client's security.protocol"
            ),
            Stage::Proving(_) | Stage::Over => format!("{request} came before authentication was complete"),
        };
        self.stage = Stage::Over;
        Some(Reply::close(why))
    }

    fn shake_hands(&mut self, header: ResponseHeader, body: &Bytes) -> Reply {
        let wanted = SaslHandshakeRequest::decode(&mut Reader::new(body), header.version)
            .unwrap_or_default()
            .mechanism;
        let image = self.security.view.image();
        let mut enabled = Vec::from_iter(self.security.settings(&image, &self.conn.listener).mechanisms());
        enabled.retain(|mechanism| self.proven.as_ref().is_none_or(|(first, _)| first == mechanism));
        let names = Vec::from_iter(enabled.iter().map(|mechanism| mechanism.name().to_owned()));
        let answer =
            |error_code| reply(header, &SaslHandshakeResponse { error_code, mechanisms: names.clone() });
        match enabled.into_iter().find(|mechanism| mechanism.name() == wanted) {
            None => {
                self.security.counters.logins_failed.fetch_add(1, Relaxed);
                let why = format!(
                    "authentication failed: the client asks for the mechanism {}, and can have {}",
                    quoted(&wanted),
                    names.join(", ")
                );
                answer(ErrorCode::UnsupportedSaslMechanism).then_close(why)
            }
            Some(_) if header.version == 0 && self.proven.is_some() => answer(ErrorCode::IllegalSaslState)
                .then_close("re-authentication needs version 1 of SaslHandshake"),
            Some(Mechanism::Scram(_)) if !self.security.is_informed() => Reply::close(UNINFORMED),
            // Clients reconnect after a closed connection, whereas they treat a failed authentication as fatal.
            Some(Mechanism::OAuthBearer) if self.lacks_oauth_keys() => {
                Reply::close("the OAuth provider has not given its keys yet, so no token can be checked")
            }
            Some(mechanism) => {
                self.phase.is_bare = header.version == 0;
                self.stage = Stage::Proving(Box::new(Exchange::new(mechanism)));
                answer(ErrorCode::None)
            }
        }
    }

    fn lacks_oauth_keys(&self) -> bool {
        self.security.bearers.lock().get(&*self.conn.listener).is_some_and(|bearers| !bearers.has_keys())
    }

    fn prove(
        &mut self,
        mut exchange: Box<Exchange>,
        header: ResponseHeader,
        body: &Bytes,
    ) -> (Reply, Duration) {
        let (security, listener, mechanism) =
            (self.security.clone(), self.conn.listener.clone(), exchange.mechanism);
        let (image, now, bearers) = (
            security.view.image(),
            security.view.clock().now(),
            security.bearers.lock().get(&*listener).cloned(),
        );
        let settings = security.settings(&image, &listener).with(mechanism);
        let realm = Realm {
            settings,
            security: image.security(),
            bearers: bearers.as_deref(),
            now: now.wall,
            nonce: &random_text(),
        };
        let message = match self.phase.is_bare {
            true => body.clone(),
            false => {
                SaslAuthenticateRequest::decode(&mut Reader::new(body), header.version)
                    .unwrap_or_default()
                    .auth_bytes
            }
        };
        let verdict = match exchange.step(realm, &message) {
            Ok(Step::Challenge(challenge)) => {
                self.stage = Stage::Proving(exchange);
                return (self.say(header, challenge, 0), Duration::ZERO);
            }
            Ok(Step::Proven(proven))
                if self.proven().is_none_or(|first| first.principal == proven.principal) =>
            {
                Ok(proven)
            }
            Ok(Step::Proven(_)) => Err(Failure::open("a connection cannot change its user")),
            Err(failure) => Err(failure),
        };
        let delays =
            security.attempts.lock().delays(now.mono, self.conn.peer.ip(), &exchange.user, verdict.is_err());
        let delay = Duration::from_millis(
            settings.number("connection.failed.authentication.delay.ms").unsigned_abs(),
        ) * delays;
        let proven = match verdict {
            Ok(proven) => proven,
            Err(failure) => return (self.fail(header, &exchange, &failure), delay),
        };
        let limits = [
            Some(settings.number("connections.max.reauth.ms")),
            proven.expires.map(|end| end.ms_since(now.wall)),
        ];
        let lifetime_ms =
            limits.into_iter().flatten().filter(|ms| *ms > 0).min().map(|ms| ms.min(SESSION_MS_MAX));
        self.stage =
            Stage::Open(lifetime_ms.map(|ms| now.mono + delay + Duration::from_millis(ms.unsigned_abs())));
        tracing::debug!(peer = %self.conn.peer, principal = proven.principal, mechanism = mechanism.name(), "authenticated");
        let reply = self.say(header, proven.message.clone(), lifetime_ms.unwrap_or(0));
        let account = Account::of(mechanism, &listener, &exchange.user, proven.is_token);
        self.standing = account.map(|account| security.enter(account));
        self.proven = Some((mechanism, proven));
        (reply, delay)
    }

    fn say(&self, header: ResponseHeader, message: String, session_lifetime_ms: i64) -> Reply {
        match self.phase.is_bare {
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

    fn fail(&self, header: ResponseHeader, exchange: &Exchange, failure: &Failure) -> Reply {
        self.security.counters.logins_failed.fetch_add(1, Relaxed);
        let mechanism = exchange.mechanism.name();
        let user = if exchange.user.is_empty() {
            String::new()
        } else {
            format!(" for user {}", quoted(&exchange.user))
        };
        let why = format!("authentication failed{user} by {mechanism}: {}", failure.cause);
        let told = refusal(
            ErrorCode::SaslAuthenticationFailed,
            format!("authentication by {mechanism} has failed: {}", failure.told),
        );
        // After a version 0 handshake, the protocol has no way to send an error.
        if self.phase.is_bare { Reply::close(why) } else { reply(header, &told).then_close(why) }
    }
}

fn refusal(error_code: ErrorCode, why: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse { error_code, error_message: Some(why), ..Default::default() }
}

fn reply(header: ResponseHeader, body: &impl Message) -> Reply {
    header
        .frame(body)
        .map_or_else(|error| Reply::close(error.to_string()), |frame| Reply::framed(frame, Vec::new()))
}
