//! The web UI's modifying actions. Each action calls the implementation of its command with the user's client, so the
//! brokers authorize and audit it like any other request.
//!
//! A request is a preview unless it sets `execute`. A request that destroys data must also repeat the name of its topic
//! or group.

mod groups;
mod precondition;
mod schemas;
mod topics;

use super::{ReadAccess, Viewer, WriteAccess, respond};
use crate::Admin;
use axum::extract::rejection::JsonRejection;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use highwater_operations::CliError;
use highwater_operations::access::{self, User};
use highwater_operations::client::Client;
use highwater_operations::groups::reset::ResetPartition;
use precondition::Precondition;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/api/actions/create-topic", post(handle_action::<topics::Create>))
        .route("/api/actions/alter-topic", post(handle_action::<topics::Alter>))
        .route("/api/actions/add-partitions", post(handle_action::<topics::AddPartitions>))
        .route("/api/actions/empty-topic", post(handle_action::<topics::Empty>))
        .route("/api/actions/delete-topic", post(handle_action::<topics::Delete>))
        .route("/api/actions/reset-offsets", post(handle_action::<groups::ResetOffsets>))
        .route("/api/actions/delete-group", post(handle_action::<groups::Delete>))
        .route("/api/actions/register-schema", post(handle_action::<schemas::Register>))
        .route("/api/actions/set-level", post(handle_action::<schemas::SetLevel>))
        .route("/api/settings", get(topics::settings))
        .route("/api/users", get(users))
        .route("/api/acls", get(acls))
}

/// A modifying operation, deserialized from the fields of its form.
trait Action {
    /// Returns the resource that must be unchanged since the preview.
    fn precondition(&self) -> Option<Precondition<'_>> {
        None
    }

    /// Checks the permissions that the brokers would check only when the action is executed.
    fn authorize_preview(&self, _viewer: &Viewer) -> Result<(), CliError> {
        Ok(())
    }

    /// Executes the action, or previews its outcome.
    fn run(
        self,
        viewer: &Viewer,
        options: &ActionOptions,
    ) -> impl Future<Output = Result<Outcome, CliError>> + Send;
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ActionRequest<A> {
    #[serde(flatten)]
    options: ActionOptions,
    #[serde(flatten)]
    action: A,
}

impl<A: Action> ActionRequest<A> {
    async fn run(self, viewer: &Viewer) -> Result<Outcome, CliError> {
        let Self { options, action } = self;
        if !options.execute {
            action.authorize_preview(viewer)?;
        }
        let fingerprint = match action.precondition() {
            Some(precondition) => {
                precondition.check(&client(viewer)?, options.fingerprint.as_deref()).await?
            }
            None => None,
        };
        Ok(Outcome { fingerprint, ..action.run(viewer, &options).await? })
    }
}

/// The request fields that all actions share.
#[derive(Deserialize)]
struct ActionOptions {
    #[serde(default)]
    execute: bool,
    /// Whether the user accepts the risks for which the action's command needs `--force`.
    #[serde(default)]
    force: bool,
    /// The name that the user has typed as confirmation.
    confirm: Option<String>,
    /// The fingerprint from the preview, if there was one.
    #[serde(rename = "basis")]
    fingerprint: Option<String>,
}

impl ActionOptions {
    /// Fails if the request would destroy data of `name` and the user has not confirmed that name.
    fn require_confirmation(&self, name: &str) -> Result<(), CliError> {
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
    #[serde(rename = "basis")]
    fingerprint: Option<String>,
}

impl Outcome {
    fn new(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

async fn handle_action<A: Action>(
    WriteAccess(viewer): WriteAccess,
    request: Result<Json<ActionRequest<A>>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(request)) => respond(request.run(&viewer).await),
        Err(rejection) => super::error_response(rejection.status(), &rejection.body_text()),
    }
}

async fn users(ReadAccess(viewer): ReadAccess) -> Response {
    let users = async { access::users(&client(&viewer)?).await }.await;
    respond(users.map(|users| json!({ "users": Vec::from_iter(users.into_iter().map(User::of)) })))
}

async fn acls(ReadAccess(viewer): ReadAccess) -> Response {
    let rules = async { access::rules(&client(&viewer)?).await }.await;
    respond(rules.map(|rules| json!({ "rules": Vec::from_iter(rules.iter().map(access::document)) })))
}

fn client(viewer: &Viewer) -> Result<Client, CliError> {
    viewer.client()
}

/// Converts a command's failures to an error. Commands continue after one name fails, but an action has only one name.
fn into_result<T>((output, failures): (T, Vec<CliError>)) -> Result<T, CliError> {
    CliError::combine(failures).map(|()| output)
}
