//! What every broker says for itself, and who says nothing.

use super::state;
use highwater_core::ids::BrokerId;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use std::future::Future;
use std::time::Duration;

/// After which time a broker counts as one that does not answer.
const ANSWER_AFTER_MAX: Duration = Duration::from_secs(3);

/// The answers of brokers.
#[derive(Debug)]
pub(in crate::cli) struct Heard<T> {
    pub(in crate::cli) answers: Vec<(BrokerId, T)>,
    /// Registered brokers that did not answer: they may be stopped.
    pub(in crate::cli) unheard: Vec<i32>,
}

/// Asks every registered broker, one after the other. Fails if none answers.
pub(in crate::cli) async fn each_broker<T, F>(
    client: &Client,
    ask: impl Fn(BrokerId) -> F,
) -> Result<Heard<T>, CliError>
where
    F: Future<Output = Result<T, CliError>>,
{
    let mut heard = Heard { answers: Vec::new(), unheard: Vec::new() };
    let mut failed = None;
    for broker in state::brokers(client).await?.brokers {
        let id = BrokerId(broker.broker_id);
        let answer = match broker.is_fenced {
            true => Err(CliError::new(format!("broker {id} does not run"))),
            false => match tokio::time::timeout(ANSWER_AFTER_MAX, ask(id)).await {
                Ok(answer) => answer,
                Err(_) => Err(CliError::new(format!("broker {id} does not answer"))),
            },
        };
        match answer {
            Ok(answer) => heard.answers.push((id, answer)),
            Err(error) => {
                heard.unheard.push(id.0);
                failed.get_or_insert(error);
            }
        }
    }
    match failed {
        Some(error) if heard.answers.is_empty() => Err(error),
        _ => Ok(heard),
    }
}
