//! Access control for the web UI. If an admin password is set, requests need it. Otherwise the guard admits only local
//! clients, and rejects requests that a local proxy forwards on behalf of others.
//!
//! The guard does not cover metrics and health: they expose no records, and probes have no password.

use super::account::Caller;
use super::proxy_detection;
use axum::http::{HeaderMap, Method, Request, StatusCode, header};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use highwater_broker::security::{FailedAuthAttempts, HttpCredentials};
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The web UI's scripts send this header. Scripts of other sites cannot, because the node approves no CORS preflight
/// request. This check also works behind a proxy that rewrites `Host`.
const WEB_UI_HEADER: header::HeaderName = header::HeaderName::from_static("highwater-page");

/// The response delay after a first wrong password. It doubles while an address keeps failing, as for SASL.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(100);

/// Tracks the failed password attempts of the last few minutes.
#[derive(Debug, Default)]
struct PasswordFailures {
    attempts: FailedAuthAttempts,
    log_limiter: LogRateLimiter<IpAddr>,
}

/// Checks the origin, host and admin password of requests.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    /// `highwater.admin.password`
    password: Option<String>,
    listen_address: SocketAddr,
    forwarded_port: Option<u16>,
    failures: Arc<Mutex<PasswordFailures>>,
    started: std::time::Instant,
}

/// The reason why the guard rejects a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// Other machines can connect, and there is no password.
    Unprotected,
    /// The password is missing or wrong.
    Password,
    /// `Host` does not name this machine, as in a DNS rebinding attack.
    Host,
    /// The request comes from another site.
    Origin,
    /// A proxy forwarded the request, and no password is set. Holds the evidence for the proxy.
    Proxied(String),
}

impl Denial {
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Password => StatusCode::UNAUTHORIZED,
            Self::Unprotected | Self::Host | Self::Origin | Self::Proxied(_) => StatusCode::FORBIDDEN,
        }
    }

    /// Returns the explanation that the user sees instead of the web UI.
    pub(super) fn reason(&self) -> String {
        match self {
            Self::Unprotected => {
                "Other machines can reach this port, so the web UI needs a password: set highwater.admin.password \
                 (HIGHWATER_ADMIN_PASSWORD). Metrics and health need none.\n"
            }
            Self::Password => {
                "The web UI needs the password in highwater.admin.password; any user name will do. A proxy that asks for \
                 passwords of its own must forward this one, as Authorization: Bearer PASSWORD.\n"
            }
            Self::Host => {
                "Without a password the web UI answers only to localhost and 127.0.0.1: set highwater.admin.password to use \
                 another name.\n"
            }
            Self::Origin => "The web UI rejects cross-site requests.\n",
            Self::Proxied(evidence) => {
                return format!(
                    "A proxy has passed this request on: {evidence}.\nAnyone who can reach the proxy could read every record, so the \
                     web UI needs a password here: set highwater.admin.password (HIGHWATER_ADMIN_PASSWORD) and restart the \
                     node.\nA browser on the node's own machine needs none if it goes to the web UI directly.\n"
                );
            }
        }
        .to_owned()
    }
}

impl Guard {
    pub(super) fn new(password: Option<String>, listen_address: SocketAddr) -> Self {
        Self {
            password,
            listen_address,
            forwarded_port: None,
            failures: Arc::default(),
            started: std::time::Instant::now(),
        }
    }

    pub(super) fn with_forwarded_port(self, forwarded_port: Option<u16>) -> Self {
        Self { forwarded_port, ..self }
    }

    pub(super) const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    pub(super) const fn port(&self) -> u16 {
        self.listen_address.port()
    }

    /// Rejects every password if no admin password is set.
    pub(super) fn check_password(&self, given: &str) -> Result<(), Denial> {
        let is_correct = self
            .password
            .as_ref()
            .is_some_and(|password| constant_time_eq(given.as_bytes(), password.as_bytes()));
        if is_correct { Ok(()) } else { Err(Denial::Password) }
    }

    /// Logs a wrong password, and returns the response delay for a request with this verdict.
    pub(super) fn record_attempt(
        &self,
        from: IpAddr,
        headers: &HeaderMap,
        verdict: &Result<(), Denial>,
    ) -> Duration {
        let is_wrong = *verdict == Err(Denial::Password);
        // A browser sends its first request without a password, to learn whether it needs one.
        let has_tried = self.password.is_some() && headers.contains_key(header::AUTHORIZATION);
        if !has_tried || (verdict.is_err() && !is_wrong) {
            return Duration::ZERO;
        }
        self.record_password_check(from, verdict)
    }

    /// Records the result of a password check, and returns the response delay.
    pub(super) fn record_password_check(&self, from: IpAddr, verdict: &Result<(), Denial>) -> Duration {
        let is_wrong = verdict.is_err();
        let now = Instant::ZERO + self.started.elapsed();
        let mut failures = self.failures.lock();
        if is_wrong && let Some(suppressed) = failures.log_limiter.try_log(now, from) {
            tracing::warn!(
                suppressed,
                "authentication failed at the web UI: the password from {from} is wrong"
            );
        }
        WRONG_PASSWORD_DELAY * failures.attempts.record_attempt(now, from, "", is_wrong)
    }

    /// Rejects a caller that runs under a service account, unless an admin password is set.
    pub(super) async fn check_caller(&self, caller: &Caller) -> Result<(), Denial> {
        if self.has_password() {
            return Ok(());
        }
        match caller.service_account(self.listen_address.port()).await {
            Some(account) => {
                Err(Denial::Proxied(format!("it comes from the account of a service (user id {account})")))
            }
            None => Ok(()),
        }
    }

    /// Checks a request's origin, and then its password or, if none is set, that it is local and direct.
    pub(super) fn check<B>(&self, request: &Request<B>) -> Result<(), Denial> {
        let headers = request.headers();
        if is_cross_site(request.method(), headers) {
            return Err(Denial::Origin);
        }
        if self.has_password() {
            let (HttpCredentials::Basic(_, given) | HttpCredentials::Bearer(given)) =
                credentials(headers).ok_or(Denial::Password)?;
            return self.check_password(&given);
        }
        if !self.listen_address.ip().is_loopback() {
            return Err(Denial::Unprotected);
        }
        if let Some(evidence) = proxy_detection::detect(request, self.listen_address.port())
            && self.forwarded_port.is_none_or(|port| proxy_detection::detect(request, port).is_some())
        {
            return Err(Denial::Proxied(evidence));
        }
        let host = text(headers, header::HOST).unwrap_or_default();
        if is_local_host(host) { Ok(()) } else { Err(Denial::Host) }
    }
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Whether a browser sends this request on behalf of another site.
fn is_cross_site(method: &Method, headers: &HeaderMap) -> bool {
    if headers.contains_key(WEB_UI_HEADER) {
        return false;
    }
    let mode = text(headers, header::HeaderName::from_static("sec-fetch-mode"));
    // Another site may link to the web UI, but may not submit a form to it.
    let is_link = mode == Some("navigate") && method.is_safe();
    // Browsers send `Sec-Fetch-Site` only to trustworthy origins: over TLS and on loopback.
    match text(headers, header::HeaderName::from_static("sec-fetch-site")) {
        Some("same-origin" | "none") => false,
        Some(_) => !is_link,
        None => text(headers, header::ORIGIN).is_some_and(|origin| {
            let host = text(headers, header::HOST).unwrap_or_default();
            origin.split_once("://").is_none_or(|(_, from)| !from.eq_ignore_ascii_case(host))
        }),
    }
}

/// Whether `host` is a local name or address, which an attacker cannot control through DNS.
fn is_local_host(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    name == "localhost" || name.ends_with(".localhost") || name.parse().is_ok_and(is_local)
}

/// Whether the request comes from the web UI or a browser, rather than from a script.
pub(super) fn is_from_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(WEB_UI_HEADER)
        || text(headers, header::USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/"))
}

/// Parses an `Authorization` header with the `Basic` or `Bearer` scheme.
pub(super) fn credentials(headers: &HeaderMap) -> Option<HttpCredentials> {
    let (scheme, credentials) = text(headers, header::AUTHORIZATION)?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(HttpCredentials::Bearer(credentials.trim().to_owned()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    // Padding is optional.
    let decoded = BASE64_STANDARD_NO_PAD.decode(credentials.trim().trim_end_matches('=')).ok()?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(HttpCredentials::Basic(user.to_owned(), password.to_owned()))
}

/// Compares in a time that does not depend on how many bytes match.
fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(listen_address: &str, password: Option<&str>, headers: &[(&str, &str)]) -> Result<(), Denial> {
        check_with_method("GET", listen_address, password, headers)
    }

    fn check_with_method(
        method: &str,
        listen_address: &str,
        password: Option<&str>,
        headers: &[(&str, &str)],
    ) -> Result<(), Denial> {
        let guard = Guard::new(password.map(str::to_owned), listen_address.parse().unwrap());
        let request = Request::builder().method(method);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        guard.check(&request.body(()).unwrap())
    }

    #[test]
    fn loopback_rejects_foreign_hosts_and_origins() {
        let local = |headers: &[(&str, &str)]| check("127.0.0.1:9697", None, headers);
        for host in ["localhost:9697", "127.0.0.1:9697", "[::1]:9697", "a.localhost:9697", "LOCALHOST.:9697"]
        {
            assert_eq!(local(&[("host", host)]), Ok(()), "{host}");
        }
        let foreign = ["evil.example:9697", "localhost.evil.example:9697", "127.0.0.1.evil.example:9697", ""];
        for host in foreign.into_iter().chain(["192.0.2.7:9697"]) {
            assert_eq!(local(&[("host", host)]), Err(Denial::Host), "{host}");
        }
        let from = |origin| local(&[("host", "localhost:9697"), ("origin", origin)]);
        assert_eq!(from("http://localhost:9697"), Ok(()));
        assert_eq!(from("http://localhost:8080"), Err(Denial::Origin));
        assert_eq!(from("null"), Err(Denial::Origin));
        let fetched = |method, mode| {
            let site = [("sec-fetch-site", "cross-site"), ("sec-fetch-mode", mode)];
            check_with_method(
                method,
                "127.0.0.1:9697",
                None,
                &[&[("host", "localhost:9697")], &site[..]].concat(),
            )
        };
        assert_eq!((fetched("GET", "navigate"), fetched("GET", "no-cors")), (Ok(()), Err(Denial::Origin)));
        assert_eq!(fetched("POST", "navigate"), Err(Denial::Origin), "a form");
    }

    #[test]
    fn a_proxy_on_this_machine_needs_the_password() {
        let proxied = [("host", "127.0.0.1:9697"), ("x-forwarded-for", "192.0.2.7")];
        let denial = check("127.0.0.1:9697", None, &proxied).unwrap_err();
        assert!(matches!(denial, Denial::Proxied(_)), "{denial:?}");
        assert!(
            denial.reason().contains("x-forwarded-for")
                && denial.reason().contains("highwater.admin.password")
        );
        let with_password = [&proxied[..], &[("authorization", "Bearer s")]].concat();
        assert_eq!(check("127.0.0.1:9697", Some("s"), &with_password), Ok(()));
        assert_eq!(check("127.0.0.1:9697", Some("s"), &proxied), Err(Denial::Password));
    }

    /// By default, nginx replaces `Host` with the upstream address.
    #[test]
    fn the_web_ui_can_write_through_a_proxy_that_rewrites_the_host() {
        let posted = |proof: (&str, &str)| {
            let headers = [
                ("host", "127.0.0.1:9697"),
                ("origin", "http://node.example"),
                ("authorization", "Bearer s"),
            ];
            check_with_method("POST", "127.0.0.1:9697", Some("s"), &[&headers[..], &[proof]].concat())
        };
        assert_eq!(posted(("highwater-page", "1")), Ok(()), "the page's own script");
        assert_eq!(posted(("sec-fetch-site", "same-origin")), Ok(()), "the browser says so");
        assert_eq!(posted(("sec-fetch-site", "cross-site")), Err(Denial::Origin));
        assert_eq!(posted(("accept", "*/*")), Err(Denial::Origin), "no header proves the origin");
    }

    #[test]
    fn backoff_applies_to_wrong_passwords_but_not_missing_ones() {
        let guard = Guard::new(Some("s".to_owned()), "0.0.0.0:9644".parse().unwrap());
        let wait_ms = |from: u8, authorization: Option<&str>| {
            let mut request = Request::new(());
            request
                .headers_mut()
                .extend(authorization.map(|text| (header::AUTHORIZATION, text.parse().unwrap())));
            guard
                .record_attempt([10, 0, 0, from].into(), request.headers(), &guard.check(&request))
                .as_millis()
        };
        assert_eq!([Some("Bearer a"), None, Some("Bearer b")].map(|given| wait_ms(1, given)), [100, 0, 200]);
        assert_eq!([2, 1, 1].map(|from| wait_ms(from, Some("Bearer s"))), [0, 400, 0]);
    }

    #[test]
    fn other_machines_need_the_password() {
        let open = |password, headers: &[(&str, &str)]| check("0.0.0.0:9644", password, headers);
        assert_eq!(open(None, &[("host", "127.0.0.1")]), Err(Denial::Unprotected));
        let given = |authorization| {
            open(Some("s:\u{e9}"), &[("host", "node.example"), ("authorization", authorization)])
        };
        assert_eq!(open(Some("s"), &[("host", "node.example")]), Err(Denial::Password));
        // printf 'me:s:é' | base64
        assert_eq!(given("Basic bWU6czrDqQ=="), Ok(()));
        for wrong in ["Basic bWU6cw==", "Basic ?", "Bearer s", "s", ""] {
            assert_eq!(given(wrong), Err(Denial::Password), "{wrong}");
        }
        assert_eq!(open(Some("token"), &[("authorization", "Bearer token")]), Ok(()));
    }
}
