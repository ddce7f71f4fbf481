//! A topic that is created because somebody writes to it. The controller is asked in the caller's name, which the audit log shows.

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

const CREATION_TIME_MAX: Duration = Duration::from_secs(10);
/// The pause between two looks at the metadata.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

impl Caller {
    /// Returns when this node's metadata have the topic.
    pub(crate) async fn create_topic(&self, name: &str) -> Result<(), RestApiError> {
        validate_topic_name(name)
            .map_err(|why| RestApiError::new(RestErrorCode::BadRequest, format!("{why}.")))?;
        if self.bound_key().is_some() {
            return Err(missing(name, "a token that is bound to a key creates none"));
        }
        if !self.0.node.broker_config().auto_create_topics {
            return Err(missing(name, "auto.create.topics.enable is false"));
        }
        if !self.allows(Operation::Create, Resource::CLUSTER) {
            self.check(Operation::Create, Resource::topic(name)).map_err(|denial| {
                RestApiError::new(
                    RestErrorCode::Forbidden,
                    format!("The topic does not exist. {}", denial.message),
                )
            })?;
        }
        timeout(CREATION_TIME_MAX, self.until_created(name)).await.unwrap_or_else(|_| {
            let message = format!("No controller has created the topic {name} in time. Try again.");
            Err(RestApiError::new(RestErrorCode::Unavailable, message))
        })
    }

    async fn until_created(&self, name: &str) -> Result<(), RestApiError> {
        let mut is_created = false;
        while self.0.node.image().topic(name).is_none() {
            if !is_created && let Ok(response) = self.ask_controller(name).await {
                self.accept(name, &response)?;
                is_created = true;
            } else {
                sleep(LOOK_INTERVAL).await;
            }
        }
        Ok(())
    }

    fn ask_controller(&self, name: &str) -> oneshot::Receiver<CreateTopicsResponse> {
        let (tell, told) = oneshot::channel();
        let creations = self.0.node.auto_topic_creator().clone();
        let principal = self.principal().clone();
        let host = self.host();
        let name = name.to_owned();
        // On the active controller this takes its lock, for which the port's threads must not wait.
        self.0.node.jobs().submit(move || creations.create_over_http(&principal, host, name, tell));
        told
    }

    fn accept(&self, name: &str, response: &CreateTopicsResponse) -> Result<(), RestApiError> {
        let Some(result) = response.topics.first() else { return Ok(()) };
        let code = match result.error_code {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => return Ok(()),
            ErrorCode::ThrottlingQuotaExceeded => {
                let pause = Duration::from_millis(response.throttle_time_ms.unsigned_abs().into());
                return Err(self.over_quota(QuotaKind::ControllerMutation, pause));
            }
            ErrorCode::TopicAuthorizationFailed => RestErrorCode::Forbidden,
            ErrorCode::InvalidTopicException | ErrorCode::InvalidRequest => RestErrorCode::BadRequest,
            // Such as too few brokers for the replicas: nothing is wrong with the request.
            _ => RestErrorCode::Unavailable,
        };
        let why = result.error_message.as_deref().unwrap_or(result.error_code.name());
        Err(RestApiError::new(code, format!("The topic {name} does not exist, and cannot be created. {why}")))
    }
}

fn missing(name: &str, why: &str) -> RestApiError {
    let message = format!(
        "The topic {name} does not exist, and {why}. Create it with `highwater topic create {name}`."
    );
    RestApiError::new(RestErrorCode::TopicNotFound, message)
}
