//! Sends a query to every broker, and records which brokers do not respond.

use super::state;
use highwater_core::ids::BrokerId;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use std::future::Future;
use std::time::Duration;

/// The time after which a broker counts as unresponsive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The brokers' responses to one query.
#[derive(Debug)]
pub(in crate::cli) struct BrokerResponses<T> {
    pub(in crate::cli) by_broker: Vec<(BrokerId, T)>,
    /// The registered brokers whose query failed. They may be stopped.
    pub(in crate::cli) unheard: Vec<i32>,
}

/// Queries every registered broker in turn. Fails if no query succeeds.
pub(in crate::cli) async fn each_broker<T, F>(
    client: &Client,
    query: impl Fn(BrokerId) -> F,
) -> Result<BrokerResponses<T>, CliError>
where
    F: Future<Output = Result<T, CliError>>,
{
    let mut collected = BrokerResponses { by_broker: Vec::new(), unheard: Vec::new() };
    let mut failed = None;
    for broker in state::brokers(client).await?.brokers {
        let id = BrokerId(broker.broker_id);
        let response = match broker.is_fenced {
            true => Err(CliError::new(format!("broker {id} does not run"))),
            false => match tokio::time::timeout(RESPONSE_TIMEOUT, query(id)).await {
                Ok(response) => response,
                Err(_) => Err(CliError::new(format!("broker {id} does not answer"))),
            },
        };
        match response {
            Ok(response) => collected.by_broker.push((id, response)),
            Err(error) => {
                collected.unheard.push(id.0);
                failed.get_or_insert(error);
            }
        }
    }
    match failed {
        Some(error) if collected.by_broker.is_empty() => Err(error),
        _ => Ok(collected),
    }
}
