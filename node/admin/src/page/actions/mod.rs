//! The web UI's modifying actions. Each action calls the implementation of its command with the user's client, so the
//! brokers authorize and audit it like any other request.
//!
//! A request is a preview unless it sets `execute`. A request that destroys data must also repeat the name of its topic
//! or group.

mod basis;
mod groups;
mod schemas;
mod topics;

use super::{ReadAccess, Viewer, WriteAccess, respond};
use crate::Admin;
use axum::extract::rejection::JsonRejection;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use basis::Precondition;
use highwater_operations::CliError;
use highwater_operations::access::{self, User};
use highwater_operations::client::Client;
use highwater_operations::groups::reset::ResetPartition;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/api/actions/create-topic", post(act::<topics::Create>))
        .route("/api/actions/alter-topic", post(act::<topics::Alter>))
        .route("/api/actions/add-partitions", post(act::<topics::AddPartitions>))
        .route("/api/actions/empty-topic", post(act::<topics::Empty>))
        .route("/api/actions/delete-topic", post(act::<topics::Delete>))
        .route("/api/actions/reset-offsets", post(act::<groups::ResetOffsets>))
        .route("/api/actions/delete-group", post(act::<groups::Delete>))
        .route("/api/actions/register-schema", post(act::<schemas::Register>))
        .route("/api/actions/set-level", post(act::<schemas::SetLevel>))
        .route("/api/settings", get(topics::settings))
        .route("/api/users", get(users))
        .route("/api/acls", get(acls))
}

/// The fields of one form.
trait Action {
    /// Returns the resource that must be unchanged since the preview.
    fn basis(&self) -> Option<Precondition<'_>> {
        None
    }

    /// Executes the action, or previews its outcome.
    fn run(
        self,
        viewer: &Viewer,
        order: &ActionOptions,
    ) -> impl Future<Output = Result<Outcome, CliError>> + Send;
}

#[derive(Deserialize)]
struct ActionRequest<A> {
    #[serde(flatten)]
    order: ActionOptions,
    #[serde(flatten)]
    action: A,
}

impl<A: Action> ActionRequest<A> {
    async fn run(self, viewer: &Viewer) -> Result<Outcome, CliError> {
        let Self { order, action } = self;
        let basis = match action.basis() {
            Some(basis) => basis.check(&client(viewer)?, order.basis.as_deref()).await?,
            None => None,
        };
        Ok(Outcome { basis, ..action.run(viewer, &order).await? })
    }
}

/// The request fields that all actions share.
#[derive(Deserialize)]
struct ActionOptions {
    #[serde(default)]
    execute: bool,
    /// The name that the user has typed as confirmation.
    confirm: Option<String>,
    /// The fingerprint from the preview, if there was one.
    basis: Option<String>,
}

impl ActionOptions {
    /// Fails if the request would destroy data of `name` and the user has not confirmed that name.
    fn check_loss(&self, name: &str) -> Result<(), CliError> {
        if self.execute && self.confirm.as_deref() != Some(name) {
            return Err(CliError::usage(format!("this destroys data: type the name {name} to confirm it")));
        }
        Ok(())
    }
}

/// The result of an action or of its preview.
#[derive(Default, Serialize)]
struct Outcome {
    text: String,
    /// The data that the action would permanently delete. If there is any, the user must confirm the name.
    losses: Vec<String>,
    warnings: Vec<String>,
    /// The group's new offsets.
    moves: Vec<ResetPartition>,
    /// The fingerprint that the browser sends back with `execute`.
    basis: Option<String>,
}

impl Outcome {
    fn of(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

async fn act<A: Action>(
    WriteAccess(viewer): WriteAccess,
    request: Result<Json<ActionRequest<A>>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(request)) => action_response(request.run(&viewer).await),
        Err(rejection) => super::refused(rejection.status(), &rejection.body_text()),
    }
}

async fn users(ReadAccess(viewer): ReadAccess) -> Response {
    let users = async { access::users(&client(&viewer)?).await }.await;
    action_response(users.map(|users| json!({ "users": Vec::from_iter(users.into_iter().map(User::of)) })))
}

async fn acls(ReadAccess(viewer): ReadAccess) -> Response {
    let rules = async { access::rules(&client(&viewer)?).await }.await;
    action_response(rules.map(|rules| json!({ "rules": Vec::from_iter(rules.iter().map(access::document)) })))
}

fn client(viewer: &Viewer) -> Result<Client, CliError> {
    viewer.client()
}

/// Converts a command's failures to an error. Commands continue after one name fails, but an action has only one name.
fn unless_failed<T>((done, failures): (T, Vec<CliError>)) -> Result<T, CliError> {
    CliError::combine(failures).map(|()| done)
}

/// Builds the response. Strips advice about command-line flags from an error, because a form has none.
fn action_response(result: Result<impl Serialize, CliError>) -> Response {
    respond(result.map_err(|error| {
        let text = error.to_string();
        error.with_message(Vec::from_iter(text.lines().filter(|line| !line.starts_with("  --"))).join("\n"))
    }))
}
