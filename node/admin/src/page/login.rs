//! Web UI login for a cluster that has users: by form, `Authorization` header or client certificate.

use super::account::Caller;
use super::auth::{AdmittedUser, admit_by_guard, with_basic_challenge};
use super::guard::{self, Denial, Guard};
use super::identity::ClusterIdentity;
use super::live;
use super::sessions::{COOKIE_PREFIX, Session, Sessions};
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
/// Large enough for a long token.
const FORM_BYTES_MAX: usize = 64 << 10;

/// The reason why a login failed.
enum LoginError {
    NoCredentials,
    WrongAdminPassword,
    NodeUnavailable,
    /// The broker rejected the credentials with this message.
    Rejected(String),
}

impl LoginError {
    fn reason(&self) -> &str {
        match self {
            Self::NoCredentials => {
                "Log in as a user of the cluster, or with the password in highwater.admin.password if one is set."
            }
            Self::WrongAdminPassword => {
                "That is not the password in highwater.admin.password. To log in as a user, give its name."
            }
            Self::NodeUnavailable => "The node is starting or stopping.",
            Self::Rejected(reason) => reason,
        }
    }
}

/// Authenticates the web UI's users and owns their sessions.
pub(super) struct Logins {
    admin: Admin,
    access: HttpAccess,
    guard: Guard,
    /// Whether local clients need no login, because a listener also accepts unauthenticated clients.
    admits_locals: bool,
    sessions: Sessions,
}

/// The fields of the login form. If `user` is empty, `password` is the admin password.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginForm {
    user: String,
    password: String,
    token: String,
}

impl Logins {
    /// `None` if the cluster has no users who could log in here.
    pub(super) fn of(admin: &Admin, guard: &Guard) -> Option<Arc<Self>> {
        let listeners = admin.listeners();
        Some(Arc::new(Self {
            admin: admin.clone(),
            admits_locals: !listeners.ui_needs_password && !guard.has_password(),
            access: listeners.ui_users?,
            guard: guard.clone(),
            sessions: Sessions::default(),
        }))
    }

    pub(super) fn routes(self: Arc<Self>) -> Router {
        let routes = Router::new()
            .route(LOGIN_PATH, post(log_in).get(login_methods))
            .route(LOGOUT_PATH, post(log_out));
        routes.layer(DefaultBodyLimit::max(FORM_BYTES_MAX)).with_state(self)
    }

    /// Whether the login form needs this route. Such routes reveal nothing about the cluster.
    pub(super) fn is_public(request: &Request) -> bool {
        match request.uri().path() {
            "/" => guard::is_from_browser(request.headers()),
            LOGIN_PATH | LOGOUT_PATH => true,
            path => path.starts_with("/page/"),
        }
    }

    /// Authenticates a request. `verdict` comes from the [`Guard`], which knows only the admin password.
    pub(super) async fn admit(
        self: Arc<Self>,
        caller: &Caller,
        headers: &HeaderMap,
        verdict: Result<(), Denial>,
    ) -> Result<AdmittedUser, Response> {
        if let Some(session) = self.sessions.find(headers, caller.certificate_user()) {
            return Ok(AdmittedUser { can_log_out: true, ..AdmittedUser::from_session(session, caller) });
        }
        let has_admin_password = verdict.is_ok() && self.guard.has_password();
        let login = match guard::credentials(headers) {
            Some(credentials) if !has_admin_password => {
                // A separate task counts the failed attempt even if the client disconnects early.
                let checked = tokio::spawn(self.clone().check_header(caller.clone(), credentials)).await;
                checked.unwrap_or(Err(LoginError::NodeUnavailable))
            }
            None if caller.certificate_user().is_some() => self.identify(caller, None).await,
            _ => Err(LoginError::NoCredentials),
        };
        let is_local = self.admits_locals && !headers.contains_key(header::AUTHORIZATION);
        match login {
            Ok(login) => Ok(AdmittedUser::from_session(Session::new(Some(login), None), caller)),
            Err(error) if has_admin_password || is_local => {
                admit_by_guard(&self.guard, caller, headers, verdict)
                    .await
                    .map_err(|_| self.refusal(headers, &error))
            }
            Err(error) => Err(self.refusal(headers, &error)),
        }
    }

    /// Checks the credentials from a header. If they match no user, they count as a wrong admin password.
    async fn check_header(
        self: Arc<Self>,
        caller: Caller,
        credentials: HttpCredentials,
    ) -> Result<HttpLogin, LoginError> {
        let login = self.identify(&caller, Some(credentials)).await;
        if self.guard.has_password() && !login.as_ref().is_ok_and(HttpLogin::has_credentials) {
            tokio::time::sleep(self.guard.record_password_check(caller.address(), &Err(Denial::Password)))
                .await;
        }
        login
    }

    async fn identify(
        &self,
        caller: &Caller,
        credentials: Option<HttpCredentials>,
    ) -> Result<HttpLogin, LoginError> {
        let node =
            self.admin.viewer().and_then(|viewer| viewer.node().ok()).ok_or(LoginError::NodeUnavailable)?;
        let client = HttpClient {
            host: caller.address(),
            certificate_user: caller.certificate_user().map(str::to_owned),
        };
        node.schemas()
            .authenticate(&self.access, &client, credentials)
            .await
            .map_err(|problem| LoginError::Rejected(problem.message))
    }

    /// Verifies the form's credentials. Returns the user's login, or `None` for the admin password.
    async fn check_form(
        &self,
        caller: &Caller,
        LoginForm { user, password, token }: LoginForm,
    ) -> Result<Option<HttpLogin>, LoginError> {
        let credentials = match (user.is_empty(), token.trim()) {
            (true, "") => {
                let verdict = self.guard.check_password(&password);
                tokio::time::sleep(self.guard.record_password_check(caller.address(), &verdict)).await;
                return verdict.map(|()| None).map_err(|_| LoginError::WrongAdminPassword);
            }
            (false, "") => HttpCredentials::Basic(user, password),
            (_, token) => HttpCredentials::Bearer(token.to_owned()),
        };
        self.identify(caller, Some(credentials)).await.map(Some)
    }

    fn refusal(&self, headers: &HeaderMap, refusal: &LoginError) -> Response {
        let body = live::json(&json!({ "error": refusal.reason(), "login": true }));
        if !self.guard.has_password() {
            return (StatusCode::FORBIDDEN, body).into_response();
        }
        let response = (StatusCode::UNAUTHORIZED, body).into_response();
        // A challenge would open the browser's own dialog in front of the form.
        if guard::is_from_browser(headers) { response } else { with_basic_challenge(response) }
    }

    /// Ends the request's session. The response sets the cookie for `next`, or clears the cookie.
    fn replace_session(&self, caller: &Caller, headers: &HeaderMap, next: Option<Arc<Session>>) -> Response {
        if let Some(session) = self.sessions.find(headers, caller.certificate_user()) {
            session.end();
        }
        let value = next.map_or_else(|| "; Max-Age=0".to_owned(), |session| self.sessions.insert(session));
        let is_https =
            headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        let secure = if is_https || self.admin.keys.admin.is_some() { "; Secure" } else { "" };
        // Without `Path`, the cookie applies only to /api, even behind a proxy's prefix.
        let cookie = format!("{}={value}; HttpOnly; SameSite=Strict{secure}", self.cookie_name(headers));
        ([(header::SET_COOKIE, cookie)], live::json(&json!({}))).into_response()
    }

    /// Browsers share cookies among the ports of a host (RFC 6265, 8.5), so each web UI needs its own name. The
    /// address in the browser distinguishes even clusters that were formatted with the same id.
    fn cookie_name(&self, headers: &HeaderMap) -> String {
        let node = self.admin.viewer().and_then(|viewer| viewer.node().ok());
        let node = node.map(|node| format!("{:?} {}", node.image().cluster_id(), node.id()));
        let site = format!(
            "{node:?} {} {:?}",
            self.guard.port(),
            [header::HOST, header::ORIGIN].map(|name| headers.get(name))
        );
        format!(
            "{COOKIE_PREFIX}{:08x}",
            crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, site.as_bytes())
        )
    }
}

/// Responds with the authentication methods that the login form offers.
async fn login_methods(State(logins): State<Arc<Logins>>) -> Response {
    let Some(node) = logins.admin.viewer().and_then(|viewer| viewer.node().ok()) else {
        return live::error_response(StatusCode::SERVICE_UNAVAILABLE, LoginError::NodeUnavailable.reason());
    };
    let mechanisms = node.security().mechanisms_over_http(&logins.access);
    let login_methods = json!({
        "user": mechanisms.iter().any(|mechanism| *mechanism != Mechanism::OAuthBearer),
        "token": mechanisms.contains(&Mechanism::OAuthBearer),
        "admin": logins.guard.has_password(),
        "cluster": ClusterIdentity::of(&node).for_login_form(),
    });
    live::json(&login_methods).into_response()
}

async fn log_in(
    State(logins): State<Arc<Logins>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Json(form): Json<LoginForm>,
) -> Response {
    match logins.check_form(&caller, form).await {
        Ok(login) => {
            let session = Session::new(login, caller.certificate_user().map(str::to_owned));
            logins.replace_session(&caller, &headers, Some(session))
        }
        Err(refusal) => live::error_response(StatusCode::UNAUTHORIZED, refusal.reason()),
    }
}

async fn log_out(
    State(logins): State<Arc<Logins>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Response {
    logins.replace_session(&caller, &headers, None)
}
