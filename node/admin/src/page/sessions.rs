//! Browser sessions. They exist only in this node's memory, and store no password.

use axum::http::{HeaderMap, header};
use highwater_broker::runtime::clock::Clock;
use highwater_broker::security::{HttpLogin, UiIdentity};
use highwater_client::random_text;
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// At either limit, the oldest session ends. The per-user limit keeps repeated logins from evicting other users.
const SESSIONS_PER_USER_MAX: usize = 20;
const SESSIONS_MAX: usize = 10_000;

/// Prefix of the session cookie's name.
pub(super) const COOKIE_PREFIX: &str = "highwater-";

/// An authenticated session. It ends at logout, after [`LIFETIME`], or when its login becomes invalid.
#[derive(Debug)]
pub(super) struct Session {
    /// `None` for the admin password.
    login: Option<HttpLogin>,
    /// The user of the browser's certificate. A listener may require one as well as a password.
    certificate_user: Option<String>,
    started_at: Instant,
    is_ended: AtomicBool,
}

impl Session {
    pub(super) fn new(login: Option<HttpLogin>, certificate_user: Option<String>) -> Arc<Self> {
        Arc::new(Self {
            login,
            certificate_user,
            started_at: Instant::now(),
            is_ended: AtomicBool::new(false),
        })
    }

    pub(super) fn identity(&self) -> UiIdentity {
        self.user().map_or(UiIdentity::Admin, |principal| UiIdentity::User(principal.to_owned()))
    }

    fn user(&self) -> Option<&str> {
        self.login.as_ref().map(|login| &*login.principal)
    }

    pub(super) fn is_valid(&self) -> bool {
        let has_account = self.login.as_ref().is_none_or(|login| login.is_valid(Clock::wall()));
        has_account && !self.is_ended.load(Relaxed) && self.started_at.elapsed() < LIFETIME
    }

    pub(super) fn end(&self) {
        self.is_ended.store(true, Relaxed);
    }
}

/// The sessions by the values of their cookies.
#[derive(Default)]
pub(super) struct Sessions(Mutex<SortedMap<String, Arc<Session>>>);

impl Sessions {
    /// Stores the session and returns the value for its cookie.
    pub(super) fn insert(&self, session: Arc<Session>) -> String {
        let mut all = self.0.lock();
        all.retain(|_, other| other.is_valid());
        let own = || all.values().filter(|other| other.user() == session.user());
        let oldest = if own().count() >= SESSIONS_PER_USER_MAX {
            own().min_by_key(|other| other.started_at)
        } else if all.len() >= SESSIONS_MAX {
            all.values().min_by_key(|other| other.started_at)
        } else {
            None
        };
        if let Some(oldest) = oldest {
            oldest.end();
        }
        let value = random_text();
        all.insert(value.clone(), session);
        value
    }

    /// The session of a request. A browser also sends the cookies of other nodes on the same host.
    pub(super) fn find(&self, headers: &HeaderMap, certificate_user: Option<&str>) -> Option<Arc<Session>> {
        let all = self.0.lock();
        let lines = headers.get_all(header::COOKIE);
        let cookies = lines.iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let pairs = cookies.filter_map(|cookie| {
            str::from_utf8(cookie).ok()?.trim().strip_prefix(COOKIE_PREFIX)?.split_once('=')
        });
        let mut named = pairs.filter_map(|(_, value)| all.get(value));
        named
            .find(|session| session.is_valid() && session.certificate_user.as_deref() == certificate_user)
            .cloned()
    }
}
