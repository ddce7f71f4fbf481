//! Collects the cluster's risks and the nodes' findings, for the commands, `/riskz` and the web UI.
//!
//! Operators need this report most while the cluster is failing. Each query therefore has a short timeout, and a
//! failed query makes only its own part of the report unknown.

mod probe;
mod summary;

pub use summary::{HealthSummary, RiskSummary};

use crate::client::Client;
use crate::quorum;
use highwater_client::ClientError;
use highwater_core::health::{AssessRisks, Assessment, QuorumHealth};
use highwater_core::ids::BrokerId;
use highwater_protocol::ErrorCode;
use probe::NodeReports;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The timeout of one query. A report takes two rounds of concurrent queries.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum duration of [`HealthReport::collect`].
pub const COLLECTION_TIME_MAX: Duration = QUERY_TIMEOUT.saturating_mul(2);

/// Why the cluster's risks are unknown.
#[derive(Clone, Debug, thiserror::Error)]
enum AssessmentError {
    #[error("no active controller responds")]
    NoController,
    #[error("the brokers run Kafka or an older release of Highwater")]
    Unsupported,
    #[error("the assessment needs the describe permission on the cluster")]
    Unauthorized,
    #[error(transparent)]
    Client(ClientError),
}

impl From<ClientError> for AssessmentError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::UnsupportedApi(_) | ClientError::Kafka(ErrorCode::UnsupportedVersion, _) => {
                Self::Unsupported
            }
            ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _) => Self::Unauthorized,
            error => Self::Client(error),
        }
    }
}

/// The health of a cluster at one moment. [`HealthReport::summary`] prepares it for a reader.
#[derive(Clone, Debug)]
pub struct HealthReport {
    assessment: Result<Assessment, AssessmentError>,
    nodes: NodeReports,
}

impl HealthReport {
    /// Queries the active controller and every registered broker.
    pub async fn collect(client: &Client) -> Self {
        let (cluster, quorum) = tokio::join!(probe::describe_cluster(client), describe_quorum(client));
        let assessment = async { assess(client, quorum.clone()?.health).await };
        let (assessment, nodes) =
            tokio::join!(assessment, NodeReports::collect(client, cluster, quorum.as_ref().ok()));
        Self { assessment, nodes }
    }

    /// Queries only the brokers, for a caller that already knows that no controller is active.
    pub async fn collect_without_controller(client: &Client) -> Self {
        let nodes = NodeReports::collect(client, probe::describe_cluster(client).await, None).await;
        Self { assessment: Err(AssessmentError::NoController), nodes }
    }

    /// Like [`loss_warnings`], without further queries.
    pub fn loss_warnings(&self, node: i32) -> Vec<String> {
        describe_loss(self.assessment.as_ref(), node)
    }
}

/// Returns the warnings to print before `node` is taken out of service: the present outages, and what the loss
/// of the node would add to them. If the risks are unknown, the only warning gives the reason.
pub async fn loss_warnings(client: &Client, node: i32) -> Vec<String> {
    let assessment = async { assess(client, describe_quorum(client).await?.health).await };
    describe_loss(assessment.await.as_ref(), node)
}

fn describe_loss(assessment: Result<&Assessment, &AssessmentError>, node: i32) -> Vec<String> {
    match assessment {
        Ok(assessment) => {
            let risks = assessment.risks_without(BrokerId(node));
            risks.map(|risk| format!("{}\n  {}", risk.problem(), risk.remedy())).collect()
        }
        Err(error) => vec![format!("it is unknown whether the cluster works without node {node}: {error}")],
    }
}

#[derive(Clone)]
struct ActiveQuorum {
    leader: BrokerId,
    health: QuorumHealth,
}

async fn describe_quorum(client: &Client) -> Result<ActiveQuorum, AssessmentError> {
    let partition = match with_timeout(quorum::describe(client)).await {
        Err(ClientError::TimedOut | ClientError::Kafka(ErrorCode::RequestTimedOut, _)) => {
            return Err(AssessmentError::NoController);
        }
        result => result?.partition,
    };
    let health = QuorumHealth::from_response(&partition).ok_or(AssessmentError::NoController)?;
    Ok(ActiveQuorum { leader: BrokerId(partition.leader_id), health })
}

/// Requests the assessment from one broker. If that fails, for example because the broker has not been upgraded
/// yet, takes the first result of any other.
async fn assess(client: &Client, quorum: QuorumHealth) -> Result<Assessment, AssessmentError> {
    let operation = AssessRisks { quorum };
    let attempts = async {
        let first_error = match client.any().await?.control(&operation).await {
            Ok(assessment) => return Ok(assessment),
            Err(error) => error,
        };
        client.refresh(Some(&[])).await?;
        let mut requests = JoinSet::new();
        for broker in client.brokers().into_keys() {
            let client = client.clone();
            let operation = operation.clone();
            requests.spawn(async move { client.broker(broker).await?.control(&operation).await });
        }
        while let Some(result) = requests.join_next().await {
            if let Ok(Ok(assessment)) = result {
                return Ok(assessment);
            }
        }
        Err(first_error)
    };
    Ok(with_timeout(attempts).await?)
}

async fn with_timeout<T>(query: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    timeout(QUERY_TIMEOUT, query).await.unwrap_or(Err(ClientError::TimedOut))
}
