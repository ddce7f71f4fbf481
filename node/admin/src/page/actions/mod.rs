//! What people change in the web UI. Each action calls the code of its command, with the client of the person who is there.
//! So the brokers authorize and audit it as any other request.
//!
//! A request is a preview unless it says `execute`. One that destroys data must also repeat the name of its topic or group.

mod basis;
mod groups;
mod schemas;
mod topics;

use super::{Acting, Looking, Viewer, answer};
use crate::Admin;
use axum::extract::rejection::JsonRejection;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use basis::Basis;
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
    /// What must still be as in the preview.
    fn basis(&self) -> Option<Basis<'_>> {
        None
    }

    /// Does it, or tells what it would do.
    fn run(self, viewer: &Viewer, order: &Order) -> impl Future<Output = Result<Outcome, CliError>> + Send;
}

#[derive(Deserialize)]
struct Asked<A> {
    #[serde(flatten)]
    order: Order,
    #[serde(flatten)]
    action: A,
}

impl<A: Action> Asked<A> {
    async fn run(self, viewer: &Viewer) -> Result<Outcome, CliError> {
        let Self { order, action } = self;
        let basis = match action.basis() {
            Some(basis) => basis.check(&client(viewer)?, order.basis.as_deref()).await?,
            None => None,
        };
        Ok(Outcome { basis, ..action.run(viewer, &order).await? })
    }
}

/// How far somebody wants to go.
#[derive(Deserialize)]
struct Order {
    #[serde(default)]
    execute: bool,
    /// The name as the person has typed it.
    confirm: Option<String>,
    /// That of the preview, if there was one.
    basis: Option<String>,
}

impl Order {
    /// Fails if data of `name` are to be destroyed without that name being typed.
    fn check_loss(&self, name: &str) -> Result<(), CliError> {
        if self.execute && self.confirm.as_deref() != Some(name) {
            return Err(CliError::usage(format!("this destroys data: type the name {name} to confirm it")));
        }
        Ok(())
    }
}

/// What has happened, or would.
#[derive(Default, Serialize)]
struct Outcome {
    text: String,
    /// What would be gone for good. If there is anything, the name must be typed.
    losses: Vec<String>,
    warnings: Vec<String>,
    /// Where a group goes.
    moves: Vec<ResetPartition>,
    /// To be sent back with `execute`.
    basis: Option<String>,
}

impl Outcome {
    fn of(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

async fn act<A: Action>(Acting(viewer): Acting, asked: Result<Json<Asked<A>>, JsonRejection>) -> Response {
    match asked {
        Ok(Json(asked)) => told(asked.run(&viewer).await),
        Err(rejection) => super::refused(rejection.status(), &rejection.body_text()),
    }
}

async fn users(Looking(viewer): Looking) -> Response {
    let users = async { access::users(&client(&viewer)?).await }.await;
    told(users.map(|users| json!({ "users": Vec::from_iter(users.into_iter().map(User::of)) })))
}

async fn acls(Looking(viewer): Looking) -> Response {
    let rules = async { access::rules(&client(&viewer)?).await }.await;
    told(rules.map(|rules| json!({ "rules": Vec::from_iter(rules.iter().map(access::document)) })))
}

fn client(viewer: &Viewer) -> Result<Client, CliError> {
    viewer.client()
}

/// Commands take many names and go on after a failure. An action has one name.
fn unless_failed<T>((done, failures): (T, Vec<CliError>)) -> Result<T, CliError> {
    CliError::combine(failures).map(|()| done)
}

/// An error loses its advice about flags, which a form does not have.
fn told(result: Result<impl Serialize, CliError>) -> Response {
    answer(result.map_err(|error| {
        let text = error.to_string();
        error.with_message(Vec::from_iter(text.lines().filter(|line| !line.starts_with("  --"))).join("\n"))
    }))
}
