//! Authenticates a request, and gives its handler a [`Viewer`] with the user's permissions.

use super::account::Caller;
use super::guard::{Denial, Guard};
use super::login::Logins;
use super::sessions::Session;
use super::viewer::Viewer;
use super::{assets, live};
use crate::Admin;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{ConnectInfo, FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use highwater_broker::audit;
use highwater_broker::security::{UiIdentity, UiUser};
use highwater_core::security::anonymous::{BypassedRestriction, HttpApi};
use highwater_net_tcp::contain_task;
use serde_json::{Map, Value};
use std::sync::Arc;
use std::time::Duration;

/// How often an idle stream checks whether its session has ended.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the authentication middleware.
#[derive(Clone)]
pub(super) struct AuthState {
    pub(super) guard: Guard,
    pub(super) logins: Option<Arc<Logins>>,
    /// `highwater.admin.write`
    pub(super) can_write: bool,
}

/// The request extension that identifies an admitted user.
#[derive(Clone, Debug)]
pub(super) struct AdmittedUser {
    pub(super) ui_user: UiUser,
    pub(super) session: Option<Arc<Session>>,
    /// Whether modifying requests are forwarded to the brokers, which check the ACLs.
    pub(super) can_write: bool,
    pub(super) can_log_out: bool,
}

impl AdmittedUser {
    fn new(identity: UiIdentity, caller: &Caller) -> Self {
        let ui_user = UiUser { identity, host: caller.address() };
        Self { can_write: ui_user.user().is_some(), ui_user, session: None, can_log_out: false }
    }

    pub(super) fn from_session(session: Arc<Session>, caller: &Caller) -> Self {
        let identity = session.identity();
        Self { session: Some(session), ..Self::new(identity, caller) }
    }
}

/// The middleware that authenticates each request. A panic in the handler fails only that request.
pub(super) async fn authenticate(
    State(auth): State<AuthState>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let verdict = auth.guard.check(&request);
    let is_public = Logins::is_public(&request);
    let headers = request.headers();
    let admitted = match auth.logins {
        _ if verdict == Err(Denial::Origin) => Err(refusal(&Denial::Origin)),
        Some(_) if is_public => return contain_task("the web UI", next.run(request)).await,
        Some(logins) => logins.admit(&caller, headers, verdict).await,
        None => {
            admit_by_guard(&auth.guard, &caller, headers, verdict).await.map_err(|denial| refusal(&denial))
        }
    };
    let mut user = match admitted {
        Ok(user) => user,
        Err(response) => return response,
    };
    user.can_write |= auth.can_write;
    if !user.can_write && !request.method().is_safe() {
        audit::log_web_ui_denial(&user.ui_user, &summary(request).await);
        return read_only_error();
    }
    let session = user.session.clone();
    request.extensions_mut().insert(user);
    let response = contain_task("the web UI", next.run(request)).await;
    let is_stream = response.body().size_hint().exact().is_none();
    match session {
        Some(session) if is_stream => response.map(|body| until_session_ends(session, body)),
        _ => response,
    }
}

/// Summarizes a request for the audit log: its route and resource names, without records, schemas or settings.
async fn summary(request: Request) -> Value {
    const BODY_BYTES_MAX: usize = 64 << 10;
    let route = request.uri().to_string();
    let body = to_bytes(request.into_body(), BODY_BYTES_MAX).await.unwrap_or_default();
    let mut fields: Map<String, Value> = serde_json::from_slice(&body).unwrap_or_default();
    fields.retain(|name, _| ["topic", "group", "subject"].contains(&name.as_str()));
    fields.insert("route".to_owned(), route.into());
    fields.into()
}

fn read_only_error() -> Response {
    let reason = "this web UI only reads: start the node with --admin-write (highwater.admin.write=true)";
    live::error_response(StatusCode::FORBIDDEN, reason)
}

/// Admits a request that has the admin password or, if none is set, that comes from this machine.
pub(super) async fn admit_by_guard(
    guard: &Guard,
    caller: &Caller,
    headers: &HeaderMap,
    verdict: Result<(), Denial>,
) -> Result<AdmittedUser, Denial> {
    let delay = guard.record_attempt(caller.address(), headers, &verdict);
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    verdict?;
    guard.check_caller(caller).await?;
    Ok(AdmittedUser::new(if guard.has_password() { UiIdentity::Admin } else { UiIdentity::Local }, caller))
}

fn refusal(denial: &Denial) -> Response {
    let response = assets::secured((denial.status(), denial.reason()).into_response());
    if *denial == Denial::Password { with_basic_challenge(response) } else { response }
}

/// Adds a challenge for HTTP Basic authentication.
pub(super) fn with_basic_challenge(mut response: Response) -> Response {
    let challenge = header::HeaderValue::from_static("Basic realm=\"Highwater\", charset=\"UTF-8\"");
    response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    response
}

/// Aborts a stream with an error when its session ends, so that a client cannot mistake a partial export for a complete
/// one.
fn until_session_ends(session: Arc<Session>, body: Body) -> Body {
    Body::from_stream(stream::try_unfold(
        (session, body.into_data_stream()),
        |(session, mut parts)| async move {
            loop {
                let part = tokio::time::timeout(SESSION_CHECK_INTERVAL, parts.next()).await;
                if !session.is_valid() {
                    return Err(axum::Error::new("the session has ended"));
                }
                if let Ok(part) = part {
                    return Ok(part.transpose()?.map(|bytes| (bytes, (session, parts))));
                }
            }
        },
    ))
}

/// Extracts the [`Viewer`] of the request's user.
pub(super) struct ReadAccess(pub(super) Arc<Viewer>);

impl FromRequestParts<Admin> for ReadAccess {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Response> {
        if matches!(admitted_user(parts).ui_user.identity, UiIdentity::Local)
            && let Some(restriction) = bypassed_restriction(admin)
        {
            let reason = format!("{restriction}. To use the web UI until then, set highwater.admin.password");
            return Err(live::error_response(StatusCode::FORBIDDEN, reason.as_str()));
        }
        let viewer = admin.viewer().and_then(|viewer| viewer.for_user(&admitted_user(parts).ui_user));
        viewer.map(Self).ok_or_else(|| {
            live::error_response(StatusCode::SERVICE_UNAVAILABLE, "the node is starting or stopping")
        })
    }
}

/// As [`ReadAccess`], for a handler that changes something.
pub(super) struct WriteAccess(pub(super) Arc<Viewer>);

impl FromRequestParts<Admin> for WriteAccess {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Response> {
        if !admitted_user(parts).can_write {
            return Err(read_only_error());
        }
        ReadAccess::from_request_parts(parts, admin).await.map(|ReadAccess(viewer)| Self(viewer))
    }
}

fn admitted_user(parts: &Parts) -> &AdmittedUser {
    parts.extensions.get().expect("`authenticate` sets the user for every route that is not public")
}

/// Returns another broker's restriction that a user without a login would bypass with this node's permissions.
fn bypassed_restriction(admin: &Admin) -> Option<BypassedRestriction> {
    let node = admin.viewer()?.node().ok()?;
    [HttpApi::Records, HttpApi::Schemas].into_iter().find_map(|api| node.security().bypassed_restriction(api))
}
