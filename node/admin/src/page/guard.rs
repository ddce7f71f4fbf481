//! Who may see the page: whoever is on this machine, and whoever knows the password. A proxy on this machine speaks for others, so
//! what it passes on needs the password, too.
//!
//! Metrics and health are not behind this: they tell nothing of records, and probes have no password.

use super::account::Caller;
use super::passed_on;
use axum::http::{HeaderMap, Method, Request, StatusCode, header};
use highwater_broker::security::{FailedAuthAttempts, HttpCredentials};
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Scripts of the page send this header, and those of other sites cannot: browsers would ask the node whether they may, and it
/// says nothing to that. It holds where a proxy has changed `Host`, too.
const OF_THE_PAGE: header::HeaderName = header::HeaderName::from_static("highwater-page");

/// How long the answer to a first wrong password waits. It doubles while an address keeps failing, as for SASL.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(100);

/// The wrong passwords of the last minutes.
#[derive(Debug, Default)]
struct Guesses {
    attempts: FailedAuthAttempts,
    notices: LogRateLimiter<IpAddr>,
}

/// What protects the page.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    /// `highwater.admin.password`
    password: Option<String>,
    listens_at: SocketAddr,
    guesses: Arc<Mutex<Guesses>>,
    started: std::time::Instant,
}

/// Why somebody is sent away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// Other machines can connect, and there is no password.
    Unprotected,
    /// The password is missing or wrong.
    Password,
    /// The browser was led here under another name, as DNS rebinding does.
    Host,
    /// Another site's page asks.
    Origin,
    /// A proxy speaks for somebody, and there is no password. With how one sees it.
    PassedOn(String),
}

impl Denial {
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Password => StatusCode::UNAUTHORIZED,
            Self::Unprotected | Self::Host | Self::Origin | Self::PassedOn(_) => StatusCode::FORBIDDEN,
        }
    }

    /// For people, who read it in place of the page.
    pub(super) fn why(&self) -> String {
        match self {
            Self::Unprotected => {
                "Other machines can reach this port, so the web UI needs a password: set highwater.admin.password \
                 (HIGHWATER_ADMIN_PASSWORD). Metrics and health need none.\n"
            }
            Self::Password => {
                "The web UI needs the password in highwater.admin.password; any user name will do. A proxy that asks for \
                 passwords of its own must send this one on, as Authorization: Bearer PASSWORD.\n"
            }
            Self::Host => {
                "Without a password the web UI answers only to localhost and 127.0.0.1: set highwater.admin.password to use \
                 another name.\n"
            }
            Self::Origin => "The web UI does not answer to pages of other sites.\n",
            Self::PassedOn(trace) => {
                return format!(
                    "A proxy has passed this request on: {trace}.\nWhoever reaches the proxy would read every record, so the \
                     web UI needs a password here: set highwater.admin.password (HIGHWATER_ADMIN_PASSWORD) and restart the \
                     node.\nA browser on the node's own machine needs none if it goes to the web UI directly.\n"
                );
            }
        }
        .to_owned()
    }
}

impl Guard {
    pub(super) fn new(password: Option<String>, listens_at: SocketAddr) -> Self {
        Self { password, listens_at, guesses: Arc::default(), started: std::time::Instant::now() }
    }

    pub(super) const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    pub(super) const fn port(&self) -> u16 {
        self.listens_at.port()
    }

    /// Where there is no password, none is right.
    pub(super) fn check_password(&self, given: &str) -> Result<(), Denial> {
        let is_right =
            self.password.as_ref().is_some_and(|password| is_same(given.as_bytes(), password.as_bytes()));
        if is_right { Ok(()) } else { Err(Denial::Password) }
    }

    /// Logs a wrong password, and says how long the answer to a request with this verdict waits.
    pub(super) fn note_attempt(
        &self,
        from: IpAddr,
        headers: &HeaderMap,
        verdict: &Result<(), Denial>,
    ) -> Duration {
        let is_wrong = *verdict == Err(Denial::Password);
        // A browser first asks without any password, to learn whether it needs one.
        let has_tried = self.password.is_some() && headers.contains_key(header::AUTHORIZATION);
        if !has_tried || (verdict.is_err() && !is_wrong) {
            return Duration::ZERO;
        }
        self.note_guess(from, verdict)
    }

    /// The same for a password that was checked.
    pub(super) fn note_guess(&self, from: IpAddr, verdict: &Result<(), Denial>) -> Duration {
        let is_wrong = verdict.is_err();
        let now = Instant::ZERO + self.started.elapsed();
        let mut guesses = self.guesses.lock();
        if is_wrong && let Some(suppressed) = guesses.notices.try_log(now, from) {
            tracing::warn!(
                suppressed,
                "authentication failed at the web UI: the password from {from} is wrong"
            );
        }
        WRONG_PASSWORD_DELAY * guesses.attempts.record_attempt(now, from, "", is_wrong)
    }

    /// Whether whoever has connected may ask at all.
    pub(super) async fn knows(&self, caller: &Caller) -> Result<(), Denial> {
        if self.has_password() {
            return Ok(());
        }
        match caller.service(self.listens_at.port()).await {
            Some(account) => {
                Err(Denial::PassedOn(format!("it comes from the account of a service (user id {account})")))
            }
            None => Ok(()),
        }
    }

    /// Whether a request may go on, by what it says.
    pub(super) fn check<B>(&self, request: &Request<B>) -> Result<(), Denial> {
        let headers = request.headers();
        if is_from_elsewhere(request.method(), headers) {
            return Err(Denial::Origin);
        }
        if self.has_password() {
            let (HttpCredentials::Basic(_, given) | HttpCredentials::Bearer(given)) =
                credentials(headers).ok_or(Denial::Password)?;
            return self.check_password(&given);
        }
        if !self.listens_at.ip().is_loopback() {
            return Err(Denial::Unprotected);
        }
        if let Some(trace) = passed_on::trace(request, self.listens_at.port()) {
            return Err(Denial::PassedOn(trace));
        }
        let host = text(headers, header::HOST).unwrap_or_default();
        if names_this_machine(host) { Ok(()) } else { Err(Denial::Host) }
    }
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Whether another site's page has a browser ask.
fn is_from_elsewhere(method: &Method, headers: &HeaderMap) -> bool {
    if headers.contains_key(OF_THE_PAGE) {
        return false;
    }
    let mode = text(headers, header::HeaderName::from_static("sec-fetch-mode"));
    // A link that is followed may be anywhere; a form that is sent may not.
    let is_link = mode == Some("navigate") && method.is_safe();
    // Browsers tell it of themselves where a page can trust its address: over TLS and on this machine.
    match text(headers, header::HeaderName::from_static("sec-fetch-site")) {
        Some("same-origin" | "none") => false,
        Some(_) => !is_link,
        None => text(headers, header::ORIGIN).is_some_and(|origin| {
            let host = text(headers, header::HOST).unwrap_or_default();
            origin.split_once("://").is_none_or(|(_, from)| !from.eq_ignore_ascii_case(host))
        }),
    }
}

/// Whether a `Host` is one that nobody else can give to this machine.
fn names_this_machine(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let is_ours = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    name == "localhost" || name.ends_with(".localhost") || name.parse().is_ok_and(is_ours)
}

/// Whether the page or a browser asks, and not a script.
pub(super) fn is_of_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(OF_THE_PAGE)
        || text(headers, header::USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/"))
}

/// From `Basic` or `Bearer`.
pub(super) fn credentials(headers: &HeaderMap) -> Option<HttpCredentials> {
    let (scheme, credentials) = text(headers, header::AUTHORIZATION)?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(HttpCredentials::Bearer(credentials.trim().to_owned()));
    }
    let decoded = from_base64(credentials.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(HttpCredentials::Basic(user.to_owned(), password.to_owned()))
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| match byte {
        b'A'..=b'Z' => Some(byte - b'A'),
        b'a'..=b'z' => Some(byte - b'a' + 26),
        b'0'..=b'9' => Some(byte - b'0' + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    };
    let (mut bytes, mut word, mut bits) = (Vec::new(), 0_u32, 0);
    for byte in text.trim_end_matches('=').bytes() {
        word = word << 6 | u32::from(digit(byte)?);
        bits += 6;
        if bits >= 8 {
            bits -= 8;
            bytes.push((word >> bits & 0xff) as u8);
        }
    }
    Some(bytes)
}

/// Takes as long for a password that is nearly right as for any other.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(listens_at: &str, password: Option<&str>, headers: &[(&str, &str)]) -> Result<(), Denial> {
        asked("GET", listens_at, password, headers)
    }

    fn asked(
        method: &str,
        listens_at: &str,
        password: Option<&str>,
        headers: &[(&str, &str)],
    ) -> Result<(), Denial> {
        let guard = Guard::new(password.map(str::to_owned), listens_at.parse().unwrap());
        let request = Request::builder().method(method);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        guard.check(&request.body(()).unwrap())
    }

    #[test]
    fn on_loopback_nobody_is_led_here_by_another_name_or_site() {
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
            asked(method, "127.0.0.1:9697", None, &[&[("host", "localhost:9697")], &site[..]].concat())
        };
        assert_eq!((fetched("GET", "navigate"), fetched("GET", "no-cors")), (Ok(()), Err(Denial::Origin)));
        assert_eq!(fetched("POST", "navigate"), Err(Denial::Origin), "a form");
    }

    #[test]
    fn a_proxy_on_this_machine_needs_the_password() {
        let passed_on = [("host", "127.0.0.1:9697"), ("x-forwarded-for", "192.0.2.7")];
        let refused = check("127.0.0.1:9697", None, &passed_on).unwrap_err();
        assert!(matches!(refused, Denial::PassedOn(_)), "{refused:?}");
        assert!(
            refused.why().contains("x-forwarded-for") && refused.why().contains("highwater.admin.password")
        );
        let with_password = [&passed_on[..], &[("authorization", "Bearer s")]].concat();
        assert_eq!(check("127.0.0.1:9697", Some("s"), &with_password), Ok(()));
        assert_eq!(check("127.0.0.1:9697", Some("s"), &passed_on), Err(Denial::Password));
    }

    /// nginx sends the address behind it as `Host`, unless somebody tells it to keep the browser's.
    #[test]
    fn the_page_can_write_through_a_proxy_that_changes_the_host() {
        let posted = |proof: (&str, &str)| {
            let headers = [
                ("host", "127.0.0.1:9697"),
                ("origin", "http://node.example"),
                ("authorization", "Bearer s"),
            ];
            asked("POST", "127.0.0.1:9697", Some("s"), &[&headers[..], &[proof]].concat())
        };
        assert_eq!(posted(("highwater-page", "1")), Ok(()), "the page's own script");
        assert_eq!(posted(("sec-fetch-site", "same-origin")), Ok(()), "the browser says so");
        assert_eq!(posted(("sec-fetch-site", "cross-site")), Err(Denial::Origin));
        assert_eq!(posted(("accept", "*/*")), Err(Denial::Origin), "nobody vouches for it");
    }

    #[test]
    fn wrong_passwords_wait_ever_longer_and_a_request_without_one_does_not() {
        let guard = Guard::new(Some("s".to_owned()), "0.0.0.0:9644".parse().unwrap());
        let wait_ms = |from: u8, authorization: Option<&str>| {
            let mut request = Request::new(());
            request
                .headers_mut()
                .extend(authorization.map(|text| (header::AUTHORIZATION, text.parse().unwrap())));
            guard.note_attempt([10, 0, 0, from].into(), request.headers(), &guard.check(&request)).as_millis()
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
