//! Finds out who sends a request, and gives its handler a [`Viewer`] with that person's permissions.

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
use highwater_net_tcp::contain_task;
use serde_json::{Map, Value};
use std::sync::Arc;
use std::time::Duration;

/// How soon a stream without news ends after its session.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What decides who gets in.
#[derive(Clone)]
pub(super) struct Door {
    pub(super) guard: Guard,
    pub(super) logins: Option<Arc<Logins>>,
    /// `highwater.admin.write`
    pub(super) may_write: bool,
}

/// Who has got in. It is an extension of the request.
#[derive(Clone, Debug)]
pub(super) struct Visitor {
    pub(super) person: UiUser,
    pub(super) session: Option<Arc<Session>>,
    /// Whether changes are sent on to the brokers, which check the ACLs.
    pub(super) may_write: bool,
    pub(super) may_log_out: bool,
}

impl Visitor {
    fn new(identity: UiIdentity, caller: &Caller) -> Self {
        let person = UiUser { identity, host: caller.address() };
        Self { may_write: person.user().is_some(), person, session: None, may_log_out: false }
    }

    pub(super) fn of_session(session: Arc<Session>, caller: &Caller) -> Self {
        let identity = session.identity();
        Self { session: Some(session), ..Self::new(identity, caller) }
    }
}

/// Lets in who may see the page. Nobody but its reader misses one that panics.
pub(super) async fn watch(
    State(door): State<Door>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let verdict = door.guard.check(&request);
    let is_public = Logins::is_public(&request);
    let headers = request.headers();
    let admitted = match door.logins {
        _ if verdict == Err(Denial::Origin) => Err(refusal(&Denial::Origin)),
        Some(_) if is_public => return contain_task("the web UI", next.run(request)).await,
        Some(logins) => logins.admit(&caller, headers, verdict).await,
        None => {
            admit_by_guard(&door.guard, &caller, headers, verdict).await.map_err(|denial| refusal(&denial))
        }
    };
    let mut visitor = match admitted {
        Ok(visitor) => visitor,
        Err(response) => return response,
    };
    visitor.may_write |= door.may_write;
    if !visitor.may_write && !request.method().is_safe() {
        audit::log_web_ui_denial(&visitor.person, &summary(request).await);
        return only_reads();
    }
    let session = visitor.session.clone();
    request.extensions_mut().insert(visitor);
    let response = contain_task("the web UI", next.run(request)).await;
    let is_stream = response.body().size_hint().exact().is_none();
    match session {
        Some(session) if is_stream => response.map(|body| while_it_holds(session, body)),
        _ => response,
    }
}

/// The route of a change and the names in its body, without records, schemas or settings.
async fn summary(request: Request) -> Value {
    const BODY_BYTES_MAX: usize = 64 << 10;
    let route = request.uri().to_string();
    let body = to_bytes(request.into_body(), BODY_BYTES_MAX).await.unwrap_or_default();
    let mut fields: Map<String, Value> = serde_json::from_slice(&body).unwrap_or_default();
    fields.retain(|name, _| ["topic", "group", "subject"].contains(&name.as_str()));
    fields.insert("route".to_owned(), route.into());
    fields.into()
}

fn only_reads() -> Response {
    let why = "this web UI only reads: start the node with --admin-write (highwater.admin.write=true)";
    live::refused(StatusCode::FORBIDDEN, why)
}

/// Admits by the admin password, or where there is none, by being on this machine.
pub(super) async fn admit_by_guard(
    guard: &Guard,
    caller: &Caller,
    headers: &HeaderMap,
    verdict: Result<(), Denial>,
) -> Result<Visitor, Denial> {
    let delay = guard.note_attempt(caller.address(), headers, &verdict);
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    verdict?;
    guard.knows(caller).await?;
    Ok(Visitor::new(if guard.has_password() { UiIdentity::Admin } else { UiIdentity::Local }, caller))
}

fn refusal(denial: &Denial) -> Response {
    let response = assets::secured((denial.status(), denial.why()).into_response());
    if *denial == Denial::Password { challenged(response) } else { response }
}

/// Asks the client for a password.
pub(super) fn challenged(mut response: Response) -> Response {
    let ask = header::HeaderValue::from_static("Basic realm=\"Highwater\", charset=\"UTF-8\"");
    response.headers_mut().insert(header::WWW_AUTHENTICATE, ask);
    response
}

/// Breaks a stream off when its session ends. It ends with an error, so that half of an export is not taken for all of it.
fn while_it_holds(session: Arc<Session>, body: Body) -> Body {
    Body::from_stream(stream::try_unfold(
        (session, body.into_data_stream()),
        |(session, mut parts)| async move {
            loop {
                let part = tokio::time::timeout(SESSION_CHECK_INTERVAL, parts.next()).await;
                if !session.holds() {
                    return Err(axum::Error::new("the session has ended"));
                }
                if let Ok(part) = part {
                    return Ok(part.transpose()?.map(|bytes| (bytes, (session, parts))));
                }
            }
        },
    ))
}

/// The running node as the visitor may see it.
pub(super) struct Looking(pub(super) Arc<Viewer>);

impl FromRequestParts<Admin> for Looking {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Response> {
        let viewer = admin.viewer().and_then(|viewer| viewer.of(&visitor(parts).person));
        viewer
            .map(Self)
            .ok_or_else(|| live::refused(StatusCode::SERVICE_UNAVAILABLE, "the node is starting or stopping"))
    }
}

/// As [`Looking`], for a handler that changes something.
pub(super) struct Acting(pub(super) Arc<Viewer>);

impl FromRequestParts<Admin> for Acting {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, Response> {
        if !visitor(parts).may_write {
            return Err(only_reads());
        }
        Looking::from_request_parts(parts, admin).await.map(|Looking(viewer)| Self(viewer))
    }
}

fn visitor(parts: &Parts) -> &Visitor {
    parts.extensions.get().expect("`watch` names the visitor of every route that is not public")
}
