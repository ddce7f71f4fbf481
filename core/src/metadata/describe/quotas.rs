//! Builds the response to DescribeClientQuotas (KIP-546).

use crate::metadata::image::MetadataImage;
use crate::metadata::records::QuotaEntity;
use crate::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
    DescribeClientQuotasResponseEntryData, EntityData, ValueData,
};

/// Builds the response to a DescribeClientQuotas request.
pub fn describe_client_quotas(
    image: &MetadataImage,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err((error_code, message)) = validate_filter(&request.components) {
        return DescribeClientQuotasResponse {
            error_code,
            error_message: Some(message),
            entries: None,
            ..DescribeClientQuotasResponse::default()
        };
    }
    let entries = image
        .quotas()
        .filter(|(entity, _)| matches_all(entity, &request.components, request.strict))
        .map(|(entity, values)| DescribeClientQuotasResponseEntryData {
            entity: entity
                .0
                .iter()
                .map(|(kind, name)| EntityData { entity_type: kind.clone(), entity_name: name.clone() })
                .collect(),
            values: values.iter().map(|(key, value)| ValueData { key: key.clone(), value: *value }).collect(),
        })
        .collect();
    DescribeClientQuotasResponse { entries: Some(entries), ..DescribeClientQuotasResponse::default() }
}

/// The match type of a filter component that selects the entity with the given name.
const MATCH_EXACT: i8 = 0;
/// The match type of a filter component that selects the default entity of its type.
const MATCH_DEFAULT: i8 = 1;
/// The match type of a filter component that selects every entity of its type.
const MATCH_SPECIFIED: i8 = 2;

fn validate_filter(components: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, message));
    let mut seen = SortedSet::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if !seen.insert(kind) {
            return invalid(format!("The filter names {kind} more than once."));
        }
        if kind.is_empty() {
            return invalid("The filter has an entity type without a name.".to_owned());
        }
        if !matches!(kind, "user" | "client-id" | "ip") {
            let message = format!("A quota is for a user, a client-id or an ip, not for '{kind}'.");
            return Err((ErrorCode::UnsupportedVersion, message));
        }
        match (component.match_type, &component.r#match) {
            (MATCH_EXACT, None) => {
                return invalid("A filter for an exact name needs that name.".to_owned());
            }
            (MATCH_DEFAULT | MATCH_SPECIFIED, Some(_)) => {
                let match_name = if component.match_type == MATCH_DEFAULT { "DEFAULT" } else { "SPECIFIED" };
                return invalid(format!("A filter of type {match_name} takes no name."));
            }
            (MATCH_EXACT | MATCH_DEFAULT | MATCH_SPECIFIED, _) => {}
            (other, _) => return invalid(format!("There is no filter type {other}.")),
        }
    }
    if seen.contains("ip") && seen.len() > 1 {
        let message = "A filter by ip cannot also be by user or client-id.";
        return invalid(message.to_owned());
    }
    Ok(())
}

fn matches_all(entity: &QuotaEntity, components: &[ComponentData], strict: bool) -> bool {
    if strict && entity.0.len() != components.len() {
        return false;
    }
    components.iter().all(|component| {
        entity.0.iter().any(|(kind, name)| {
            kind == &component.entity_type
                && match component.match_type {
                    MATCH_EXACT => name.is_some() && *name == component.r#match,
                    MATCH_DEFAULT => name.is_none(),
                    _ => true,
                }
        })
    })
}
