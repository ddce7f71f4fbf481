//! Plans changes to the cluster's finalized feature levels (KIP-584, KIP-1022).

use super::{ApiError, Controller, Plan};
use crate::metadata::features::{FORMAT_FEATURE, FORMAT_REDUNDANCY};
use crate::metadata::healing::HealingRecord;
use crate::metadata::records::Record;
use crate::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

/// Kafka's wire values for the upgrade types of an UpdateFeatures request.
mod upgrade_type {
    pub(super) const UPGRADE: i8 = 1;
    pub(super) const SAFE_DOWNGRADE: i8 = 2;
    pub(super) const UNSAFE_DOWNGRADE: i8 = 3;
}

impl Controller {
    /// Plans an UpdateFeatures request atomically: if any update is invalid, no feature level changes.
    pub fn plan_update_features(&self, request: &UpdateFeaturesRequest) -> Plan<UpdateFeaturesResponse> {
        let mut levels = SortedMap::new();
        for update in &request.feature_updates {
            let planned = self.check_update(update).and_then(|level| {
                match levels.insert(update.feature.as_str(), level) {
                    None => Ok(()),
                    Some(_) => {
                        let message =
                            format!("The request names the feature {} more than once.", update.feature);
                        Err(ApiError::new(ErrorCode::InvalidRequest, message))
                    }
                }
            });
            if let Err(rejection) = planned {
                return Plan { records: Vec::new(), response: rejection_response(request, &rejection) };
            }
        }
        let results = request
            .feature_updates
            .iter()
            .map(|update| UpdatableFeatureResult { feature: update.feature.clone(), ..Default::default() });
        let response = UpdateFeaturesResponse { results: results.collect(), ..Default::default() };
        if request.validate_only {
            return Plan { records: Vec::new(), response };
        }
        // An upgrade must not start to move replicas that the operator has placed.
        let enables_healing = !self.latest.supports_redundancy()
            && levels.get(FORMAT_FEATURE).is_some_and(|level| *level >= FORMAT_REDUNDANCY);
        let healing_default = enables_healing.then_some(Record::Healing(HealingRecord::AdviseByDefault));
        let changed = levels.into_iter().filter(|(name, level)| self.latest.feature_level(name) != *level);
        let records = changed.map(|(name, level)| Record::Feature { name: name.to_owned(), level });
        Plan { records: records.chain(healing_default).collect(), response }
    }

    fn check_update(&self, update: &FeatureUpdateKey) -> Result<i16, ApiError> {
        let (name, level) = (&update.feature, update.max_version_level);
        let invalid = |reason: String| {
            let message = format!("The feature {name} cannot have level {level}. {reason}");
            Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
        };
        if level < 0 {
            return invalid("Levels begin at 0.".to_owned());
        }
        let finalized = self.latest.feature_level(name);
        let mut is_known = level == 0 && finalized != 0;
        for (id, registration) in self.latest.brokers() {
            let range = registration.features.iter().find(|range| range.name == *name);
            is_known |= range.is_some();
            match range {
                Some(range) if level == 0 && range.min > 0 => {
                    return invalid(format!("A cluster that has a level of {name} cannot go back to none."));
                }
                Some(range) if level != 0 && !(range.min..=range.max).contains(&level) => {
                    return invalid(format!(
                        "Broker {id} knows the levels from {} to {}.",
                        range.min, range.max
                    ));
                }
                None if level != 0 => return invalid(format!("Broker {id} does not know this feature.")),
                _ => {}
            }
        }
        if !is_known {
            return invalid("No broker knows this feature.".to_owned());
        }
        let is_downgrade = level < finalized;
        let may_downgrade = update.allow_downgrade
            || matches!(update.upgrade_type, upgrade_type::SAFE_DOWNGRADE | upgrade_type::UNSAFE_DOWNGRADE);
        if !(upgrade_type::UPGRADE..=upgrade_type::UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
            let message = format!("There is no upgrade type {}.", update.upgrade_type);
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        if is_downgrade && name == FORMAT_FEATURE {
            return invalid(format!("The metadata may already have records that need level {finalized}."));
        }
        if is_downgrade && !may_downgrade {
            return invalid(
                "The present level is higher: a lower one needs a request for a safe or an unsafe downgrade."
                    .to_owned(),
            );
        }
        Ok(level)
    }
}

/// Builds the response that rejects an entire UpdateFeatures request because one update is invalid (KIP-1022).
/// The error is repeated for each feature, for clients that predate that KIP.
fn rejection_response(request: &UpdateFeaturesRequest, rejection: &ApiError) -> UpdateFeaturesResponse {
    let results = request.feature_updates.iter().map(|update| UpdatableFeatureResult {
        feature: update.feature.clone(),
        error_code: rejection.code,
        error_message: Some(rejection.message.clone()),
    });
    let message = format!("No feature was changed. {}", rejection.message);
    UpdateFeaturesResponse {
        error_code: rejection.code,
        error_message: Some(message),
        results: results.collect(),
        ..Default::default()
    }
}
