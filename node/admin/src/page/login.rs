//! Logging in to the web UI of a cluster that has users: with a form, with the header `Authorization`, or with a certificate.

use super::account::Caller;
use super::guard::{self, Denial, Guard};
use super::live;
use super::sessions::{COOKIE_PREFIX, Session, Sessions};
use super::visitor::{Visitor, admit_by_guard, challenged};
use crate::Admin;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use highwater_broker::config::HttpAccess;
use highwater_broker::security::{HttpClient, HttpCredentials, HttpLogin};
use highwater_core::security::sasl::Mechanism;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

const LOGIN_PATH: &str = "/api/login";
const LOGOUT_PATH: &str = "/api/logout";
/// Room for a long token.
const FORM_BYTES_MAX: usize = 64 << 10;

/// Why somebody is not logged in.
enum Refusal {
    NoCredentials,
    WrongAdminPassword,
    NodeIsDown,
    /// What the broker says of a user's credentials.
    ByBroker(String),
}

impl Refusal {
    fn why(&self) -> &str {
        match self {
            Self::NoCredentials => {
                "Log in as a user of the cluster, or with the password in highwater.admin.password if one is set."
            }
            Self::WrongAdminPassword => {
                "That is not the password in highwater.admin.password. To log in as a user, give its name."
            }
            Self::NodeIsDown => "The node is starting or stopping.",
            Self::ByBroker(why) => why,
        }
    }
}

/// See the [module](self).
pub(super) struct Logins {
    admin: Admin,
    access: HttpAccess,
    guard: Guard,
    /// Whether people on this machine get in without any login, because a listener admits strangers, too.
    admits_locals: bool,
    sessions: Sessions,
}

/// What the form sends. Without a user, the password is the admin password.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Form {
    user: String,
    password: String,
    token: String,
}

impl Logins {
    /// `None` if the cluster has no users who could log in here.
    pub(super) fn of(admin: &Admin, guard: &Guard) -> Option<Arc<Self>> {
        let doors = admin.doors();
        Some(Arc::new(Self {
            admin: admin.clone(),
            admits_locals: !doors.ui_needs_password && !guard.has_password(),
            access: doors.ui_users?,
            guard: guard.clone(),
            sessions: Sessions::default(),
        }))
    }

    pub(super) fn routes(self: Arc<Self>) -> Router {
        let routes =
            Router::new().route(LOGIN_PATH, post(log_in).get(ways)).route(LOGOUT_PATH, post(log_out));
        routes.layer(DefaultBodyLimit::max(FORM_BYTES_MAX)).with_state(self)
    }

    /// Whether a browser needs this to show the form. It tells nothing about the cluster.
    pub(super) fn is_public(request: &Request) -> bool {
        match request.uri().path() {
            "/" => guard::is_of_browser(request.headers()),
            LOGIN_PATH | LOGOUT_PATH => true,
            path => path.starts_with("/page/"),
        }
    }

    /// Who sends a request. `verdict` is that of the guard, which knows only the admin password.
    pub(super) async fn admit(
        self: Arc<Self>,
        caller: &Caller,
        headers: &HeaderMap,
        verdict: Result<(), Denial>,
    ) -> Result<Visitor, Response> {
        if let Some(session) = self.sessions.find(headers, caller.certified()) {
            return Ok(Visitor { may_log_out: true, ..Visitor::of_session(session, caller) });
        }
        let has_admin_password = verdict.is_ok() && self.guard.has_password();
        let login = match guard::credentials(headers) {
            Some(credentials) if !has_admin_password => {
                // A client that hangs up early must not keep its wrong guess from being counted.
                let checked = tokio::spawn(self.clone().check_header(caller.clone(), credentials)).await;
                checked.unwrap_or(Err(Refusal::NodeIsDown))
            }
            None if caller.certified().is_some() => self.identify(caller, None).await,
            _ => Err(Refusal::NoCredentials),
        };
        let is_local = self.admits_locals && !headers.contains_key(header::AUTHORIZATION);
        match login {
            Ok(login) => Ok(Visitor::of_session(Session::new(Some(login), None), caller)),
            Err(why) if has_admin_password || is_local => {
                admit_by_guard(&self.guard, caller, headers, verdict)
                    .await
                    .map_err(|_| self.refusal(headers, &why))
            }
            Err(why) => Err(self.refusal(headers, &why)),
        }
    }

    /// Credentials in a header that are no user's count as a wrong admin password.
    async fn check_header(
        self: Arc<Self>,
        caller: Caller,
        credentials: HttpCredentials,
    ) -> Result<HttpLogin, Refusal> {
        let login = self.identify(&caller, Some(credentials)).await;
        if self.guard.has_password() && !login.as_ref().is_ok_and(HttpLogin::has_credentials) {
            tokio::time::sleep(self.guard.note_guess(caller.address(), &Err(Denial::Password))).await;
        }
        login
    }

    async fn identify(
        &self,
        caller: &Caller,
        credentials: Option<HttpCredentials>,
    ) -> Result<HttpLogin, Refusal> {
        let node = self.admin.viewer().and_then(|viewer| viewer.node().ok()).ok_or(Refusal::NodeIsDown)?;
        let client =
            HttpClient { host: caller.address(), certificate_user: caller.certified().map(str::to_owned) };
        node.schemas()
            .authenticate(&self.access, &client, credentials)
            .await
            .map_err(|problem| Refusal::ByBroker(problem.message))
    }

    /// The user, or `None` for the admin password.
    async fn check_form(
        &self,
        caller: &Caller,
        Form { user, password, token }: Form,
    ) -> Result<Option<HttpLogin>, Refusal> {
        let credentials = match (user.is_empty(), token.trim()) {
            (true, "") => {
                let verdict = self.guard.check_password(&password);
                tokio::time::sleep(self.guard.note_guess(caller.address(), &verdict)).await;
                return verdict.map(|()| None).map_err(|_| Refusal::WrongAdminPassword);
            }
            (false, "") => HttpCredentials::Basic(user, password),
            (_, token) => HttpCredentials::Bearer(token.to_owned()),
        };
        self.identify(caller, Some(credentials)).await.map(Some)
    }

    fn refusal(&self, headers: &HeaderMap, refusal: &Refusal) -> Response {
        let body = live::json(&json!({ "error": refusal.why(), "login": true }));
        if !self.guard.has_password() {
            return (StatusCode::FORBIDDEN, body).into_response();
        }
        let response = (StatusCode::UNAUTHORIZED, body).into_response();
        // A challenge would open the browser's own dialog in front of the form.
        if guard::is_of_browser(headers) { response } else { challenged(response) }
    }

    /// Ends the session of a request, and answers with a cookie in its place.
    fn replace_session(&self, caller: &Caller, headers: &HeaderMap, next: Option<Arc<Session>>) -> Response {
        if let Some(session) = self.sessions.find(headers, caller.certified()) {
            session.end();
        }
        // Browsers do not keep the cookies of a host's ports apart. Without `Path` it goes to /api alone, also behind a proxy's prefix.
        let node = self.admin.viewer().and_then(|viewer| viewer.node().ok()).map_or(0, |node| node.id().0);
        let value = next.map_or_else(|| "; Max-Age=0".to_owned(), |session| self.sessions.keep(session));
        let is_https =
            headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        let secure = if is_https || self.admin.keys.admin.is_some() { "; Secure" } else { "" };
        let cookie =
            format!("{COOKIE_PREFIX}{node}-{}={value}; HttpOnly; SameSite=Strict{secure}", self.guard.port());
        ([(header::SET_COOKIE, cookie)], live::json(&json!({}))).into_response()
    }
}

/// What the form offers.
async fn ways(State(logins): State<Arc<Logins>>) -> Response {
    let Some(node) = logins.admin.viewer().and_then(|viewer| viewer.node().ok()) else {
        return live::refused(StatusCode::SERVICE_UNAVAILABLE, Refusal::NodeIsDown.why());
    };
    let mechanisms = node.security().mechanisms_over_http(&logins.access);
    let ways = json!({
        "user": mechanisms.iter().any(|mechanism| *mechanism != Mechanism::OAuthBearer),
        "token": mechanisms.contains(&Mechanism::OAuthBearer),
        "admin": logins.guard.has_password(),
    });
    live::json(&ways).into_response()
}

async fn log_in(
    State(logins): State<Arc<Logins>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Json(form): Json<Form>,
) -> Response {
    match logins.check_form(&caller, form).await {
        Ok(login) => {
            let session = Session::new(login, caller.certified().map(str::to_owned));
            logins.replace_session(&caller, &headers, Some(session))
        }
        Err(refusal) => live::refused(StatusCode::UNAUTHORIZED, refusal.why()),
    }
}

async fn log_out(
    State(logins): State<Arc<Logins>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Response {
    logins.replace_session(&caller, &headers, None)
}
