//! Creates a topic automatically on the first write. The request to the controller carries the caller's identity, which
//! appears in the audit log.

use super::Caller;
use highwater_core::metadata::validate_topic_name;
use highwater_core::quota::QuotaKind;
use highwater_core::security::{Operation, Resource};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::CreateTopicsResponse;
use highwater_rest::{RestApiError, RestErrorCode};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between checks of the metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Caller {
    /// Creates the topic, and waits until it appears in this node's metadata.
    pub(crate) async fn create_topic(&self, name: &str) -> Result<(), RestApiError> {
        validate_topic_name(name)
            .map_err(|reason| RestApiError::new(RestErrorCode::BadRequest, format!("{reason}.")))?;
        if self.bound_key().is_some() {
            return Err(topic_not_found(name, "a token that is bound to a key cannot create topics"));
        }
        if !self.0.node.broker_config().auto_create_topics {
            return Err(topic_not_found(name, "auto.create.topics.enable is false"));
        }
        if !self.is_allowed(Operation::Create, Resource::CLUSTER) {
            self.check(Operation::Create, Resource::topic(name)).map_err(|denial| {
                RestApiError::new(
                    RestErrorCode::Forbidden,
                    format!("The topic does not exist. {}", denial.message),
                )
            })?;
        }
        timeout(CREATION_TIMEOUT, self.create_and_wait(name)).await.unwrap_or_else(|_| {
            let message = format!("No controller has created the topic {name} in time. Try again.");
            Err(RestApiError::new(RestErrorCode::Unavailable, message))
        })
    }

    async fn create_and_wait(&self, name: &str) -> Result<(), RestApiError> {
        let mut is_created = false;
        while self.0.node.image().topic(name).is_none() {
            if !is_created && let Ok(response) = self.request_creation(name).await {
                self.check_creation_response(name, &response)?;
                is_created = true;
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    fn request_creation(&self, name: &str) -> oneshot::Receiver<CreateTopicsResponse> {
        let (sender, receiver) = oneshot::channel();
        let creator = self.0.node.auto_topic_creator().clone();
        let principal = self.principal().clone();
        let host = self.host();
        let name = name.to_owned();
        // On the active controller this call takes the controller's lock, which must not block the port's threads.
        self.0.node.jobs().submit(move || creator.create_over_http(&principal, host, name, sender));
        receiver
    }

    fn check_creation_response(
        &self,
        name: &str,
        response: &CreateTopicsResponse,
    ) -> Result<(), RestApiError> {
        let Some(result) = response.topics.first() else { return Ok(()) };
        let code = match result.error_code {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => return Ok(()),
            ErrorCode::ThrottlingQuotaExceeded => {
                let pause = Duration::from_millis(response.throttle_time_ms.unsigned_abs().into());
                return Err(self.quota_error(QuotaKind::ControllerMutation, pause));
            }
            ErrorCode::TopicAuthorizationFailed => RestErrorCode::Forbidden,
            ErrorCode::InvalidTopicException | ErrorCode::InvalidRequest => RestErrorCode::BadRequest,
            // The request itself is valid. For example, there are too few brokers for the replication factor.
            _ => RestErrorCode::Unavailable,
        };
        let reason = result.error_message.as_deref().unwrap_or(result.error_code.name());
        Err(RestApiError::new(
            code,
            format!("The topic {name} does not exist, and cannot be created. {reason}"),
        ))
    }
}

fn topic_not_found(name: &str, reason: &str) -> RestApiError {
    let message = format!(
        "The topic {name} does not exist, and {reason}. Create it with `highwater topic create {name}`."
    );
    RestApiError::new(RestErrorCode::TopicNotFound, message)
}
