//! Validates the settings of client metrics subscriptions (KIP-714).

use super::{ApiError, Controller};
use crate::config::{CLIENT_METRICS, ConfigMap, SettingType};
use crate::metadata::features::{FORMAT_CLIENT_METRICS, FORMAT_FEATURE};
use highwater_protocol::ErrorCode;

impl Controller {
    /// Rejects client metrics subscriptions while the level of the `highwater.metadata.version` feature is too
    /// low for them. A node of an older release could not read their records.
    pub(super) fn check_client_metrics_supported(&self) -> Result<(), ApiError> {
        if self.latest.supports_client_metrics() {
            return Ok(());
        }
        let message = format!(
            "Client metrics resources need level {FORMAT_CLIENT_METRICS} of {FORMAT_FEATURE}, and this \
             cluster has level {}. Raise it with kafka-features.sh once all nodes run this release.",
            self.latest.feature_level(FORMAT_FEATURE)
        );
        Err(ApiError::new(ErrorCode::UnsupportedVersion, message))
    }
}

/// Validates all settings of a client metrics subscription. The error codes match Kafka's
/// `ClientMetricsConfigs`: INVALID_REQUEST for unknown names and out-of-range intervals, and INVALID_CONFIG
/// otherwise.
pub(super) fn validate(settings: &ConfigMap) -> Result<(), ApiError> {
    for (name, value) in settings {
        let definition = CLIENT_METRICS.definition(name).ok_or_else(|| {
            let message = format!("There is no setting {name} of client metrics.");
            ApiError::new(ErrorCode::InvalidRequest, message)
        })?;
        definition.validate(value).map_err(|error| {
            let is_number = definition.kind == SettingType::Int && value.trim().parse::<i32>().is_ok();
            let code = if is_number { ErrorCode::InvalidRequest } else { ErrorCode::InvalidConfig };
            ApiError::new(code, error.0)
        })?;
    }
    Ok(())
}
