//! Plans the changes for AlterClientQuotas requests (KIP-546).

use super::{ApiError, Controller, Plan};
use crate::metadata::records::{QuotaEntity, Record};
use crate::quota::QuotaKind;
use crate::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, AlterClientQuotasResponse,
    AlterClientQuotasResponseEntryData, EntityData, OpData,
};
use std::net::IpAddr;

impl Controller {
    /// Plans an AlterClientQuotas request. Each entry succeeds or fails independently.
    pub fn plan_alter_client_quotas(
        &self,
        request: &AlterClientQuotasRequest,
    ) -> Plan<AlterClientQuotasResponse> {
        let mut records = Vec::new();
        let mut entries = Vec::new();
        let mut seen = SortedSet::new();
        for entry in &request.entries {
            let mut result =
                AlterClientQuotasResponseEntryData { entity: entry.entity.clone(), ..Default::default() };
            let planned = check_entity(&entry.entity).and_then(|entity| {
                if !seen.insert(entity.clone()) {
                    return Err(invalid("The request names these clients more than once."));
                }
                self.plan_entry(&entity, entry)
            });
            match planned {
                Ok(planned) => records.extend(planned),
                Err(rejection) => {
                    result.error_code = rejection.code;
                    result.error_message = Some(rejection.message);
                }
            }
            entries.push(result);
        }
        if request.validate_only {
            records.clear();
        }
        Plan { records, response: AlterClientQuotasResponse { throttle_time_ms: 0, entries } }
    }

    fn plan_entry(
        &self,
        entity: &QuotaEntity,
        entry: &AlterClientQuotasRequestEntryData,
    ) -> Result<Vec<Record>, ApiError> {
        let mut after = SortedMap::new();
        for op in &entry.ops {
            // As in Kafka, removing a quota that does not exist is not an error.
            let value = if op.remove { None } else { Some(check_value(entity, op)?) };
            if after.insert(op.key.clone(), value).is_some() {
                return Err(invalid(format!("The request sets {} more than once.", op.key)));
            }
        }
        let before = self.latest.quota(entity);
        let changed = after
            .into_iter()
            .filter(|(key, value)| before.and_then(|before| before.get(key)).copied() != *value);
        Ok(changed.map(|(key, value)| Record::ClientQuota { entity: entity.clone(), key, value }).collect())
    }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

/// Validates a quota entity and returns it in its stored form, sorted by entity type.
fn check_entity(parts: &[EntityData]) -> Result<QuotaEntity, ApiError> {
    if parts.is_empty() {
        return Err(invalid("The request does not say whose quota it changes."));
    }
    let mut entity = SortedMap::new();
    for part in parts {
        if !matches!(part.entity_type.as_str(), "user" | "client-id" | "ip") {
            return Err(invalid(format!(
                "A quota is for a user, a client-id or an ip, not for '{}'.",
                part.entity_type
            )));
        }
        if part.entity_name.as_deref() == Some("") {
            return Err(invalid(format!("The {} has an empty name.", part.entity_type)));
        }
        if entity.insert(part.entity_type.clone(), part.entity_name.clone()).is_some() {
            return Err(invalid(format!(
                "The request gives more than one {} for a quota.",
                part.entity_type
            )));
        }
    }
    if let Some(ip) = entity.get("ip") {
        if entity.len() > 1 {
            return Err(invalid("A quota for an ip cannot also be for a user or a client-id."));
        }
        if let Some(ip) = ip.as_ref().filter(|ip| ip.parse::<IpAddr>().is_err()) {
            return Err(invalid(format!("'{ip}' is not an IP address. Host names are not looked up.")));
        }
    }
    Ok(QuotaEntity(entity.into_iter().collect()))
}

fn check_key(entity: &QuotaEntity, key: &str) -> Result<QuotaKind, ApiError> {
    let is_ip = entity.0.iter().any(|(kind, _)| kind == "ip");
    QuotaKind::from_key(key)
        .filter(|kind| (*kind == QuotaKind::ConnectionCreation) == is_ip)
        .ok_or_else(|| invalid(format!("These clients have no quota called {key}.")))
}

fn check_value(entity: &QuotaEntity, op: &OpData) -> Result<f64, ApiError> {
    let kind = check_key(entity, &op.key)?;
    if op.value.is_nan() || op.value <= 0.0 {
        return Err(invalid(format!("The value of {} must be above 0.", op.key)));
    }
    let (name, max) = match kind {
        QuotaKind::Produce | QuotaKind::Fetch => ("64 bits", i64::MAX as f64),
        QuotaKind::ConnectionCreation => ("32 bits", f64::from(i32::MAX)),
        _ => return Ok(op.value),
    };
    if op.value > max {
        return Err(invalid(format!("The value of {} is too large for {name}.", op.key)));
    }
    // Allow for rounding errors in the client, with the same tolerance as Kafka.
    if op.value.fract() > 1e-6 {
        return Err(invalid(format!("The value of {} must be a whole number.", op.key)));
    }
    Ok(op.value)
}
