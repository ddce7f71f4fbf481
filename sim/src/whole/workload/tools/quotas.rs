//! Sets, describes and removes quotas. The quotas apply to clients that do not exist, so that no other workload
//! is throttled.

use super::{AdminTool, OK, split_cases};
use highwater_protocol::ErrorCode::{InvalidRequest, UnsupportedVersion};
use highwater_protocol::messages as wire;

pub(super) const USER: &str = "user";
pub(super) const CLIENT: &str = "client-id";
const IP: &str = "ip";

pub(super) const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
pub(super) const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";
const REQUEST_PERCENTAGE: &str = "request_percentage";
const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";

/// The DescribeClientQuotas match type for an exact entity name. The other match types follow.
pub(super) const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// A quota entity as pairs of entity type and name. A name of `None` denotes the default entity of its type.
type QuotaEntity<'a> = &'a [(&'a str, Option<&'a str>)];

/// Builds an AlterClientQuotas entry for `entity`. A quota whose value is `None` is removed.
pub(super) fn entry(
    entity: QuotaEntity<'_>,
    quotas: &[(&str, Option<f64>)],
) -> wire::AlterClientQuotasRequestEntryData {
    let parts = entity.iter().map(|(kind, name)| wire::EntityData {
        entity_type: (*kind).into(),
        entity_name: name.map(str::to_owned),
    });
    let ops = quotas.iter().map(|(key, value)| wire::OpData {
        key: (*key).into(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    });
    wire::AlterClientQuotasRequestEntryData { entity: parts.collect(), ops: ops.collect() }
}

pub(super) fn filter(
    components: &[(&str, i8, Option<&str>)],
    strict: bool,
) -> wire::DescribeClientQuotasRequest {
    let components = components.iter().map(|(kind, match_type, name)| wire::ComponentData {
        entity_type: (*kind).into(),
        match_type: *match_type,
        r#match: name.map(str::to_owned),
    });
    wire::DescribeClientQuotasRequest { components: components.collect(), strict }
}

/// Checks that the quota values that match `filter`, in ascending order, equal `expected`.
pub(super) async fn expect_values(
    tool: &mut AdminTool,
    filter: &wire::DescribeClientQuotasRequest,
    expected: &[f64],
) -> Option<()> {
    let response = tool.send(filter).await?;
    tool.expect_codes("a description of quotas", [response.error_code], &[OK])?;
    let values = response.entries.iter().flatten().flat_map(|entry| &entry.values);
    let mut actual: Vec<f64> = values.map(|quota| quota.value).collect();
    actual.sort_by(f64::total_cmp);
    tool.expect(&format!("{filter:?}"), actual, expected)
}

pub(super) async fn alter(
    tool: &mut AdminTool,
    entries: &[wire::AlterClientQuotasRequestEntryData],
    validate_only: bool,
) -> Option<()> {
    let response =
        tool.send(&wire::AlterClientQuotasRequest { entries: entries.to_vec(), validate_only }).await?;
    tool.expect_codes(
        "new quotas",
        response.entries.iter().map(|result| result.error_code),
        &vec![OK; entries.len()],
    )
}

/// Sets, describes and removes quotas for three entities: a user alone, the user with one client id, and the
/// user with the default client id.
pub(super) async fn set_and_remove(tool: &mut AdminTool) -> Option<()> {
    let name = tool.name.clone();
    let user = (USER, Some(&*name));
    let entities: [QuotaEntity<'_>; 3] = [&[user], &[user, (CLIENT, Some("app"))], &[(CLIENT, None), user]];
    let entries = [
        entry(entities[0], &[(PRODUCER_BYTE_RATE, Some(1000.0)), (REQUEST_PERCENTAGE, Some(12.5))]),
        entry(entities[1], &[(CONSUMER_BYTE_RATE, Some(2000.0))]),
        entry(entities[2], &[(CONSUMER_BYTE_RATE, Some(3000.0))]),
    ];
    let user_component = (USER, EXACT, Some(&*name));
    alter(tool, &entries, true).await?;
    expect_values(tool, &filter(&[user_component], false), &[]).await?;
    alter(tool, &entries, false).await?;
    expect_values(tool, &filter(&[user_component], false), &[12.5, 1000.0, 2000.0, 3000.0]).await?;
    expect_values(tool, &filter(&[user_component], true), &[12.5, 1000.0]).await?;
    expect_values(tool, &filter(&[user_component, (CLIENT, DEFAULT, None)], true), &[3000.0]).await?;
    expect_values(tool, &filter(&[user_component, (CLIENT, ANY, None)], false), &[2000.0, 3000.0]).await?;
    // Quotas that a request omits stay unchanged.
    alter(tool, &[entry(entities[0], &[(PRODUCER_BYTE_RATE, None)])], false).await?;
    expect_values(tool, &filter(&[user_component], true), &[12.5]).await?;
    alter(
        tool,
        &entities.map(|entity| entry(entity, &[(CONSUMER_BYTE_RATE, None), (REQUEST_PERCENTAGE, None)])),
        false,
    )
    .await?;
    expect_values(tool, &filter(&[user_component], false), &[]).await
}

/// Checks that the controller rejects invalid quotas and that the broker rejects invalid quota filters.
pub(super) async fn check_invalid_requests(tool: &mut AdminTool) -> Option<()> {
    let rate = [(PRODUCER_BYTE_RATE, Some(1000.0))];
    let user_entry = |name, quotas: &[_]| entry(&[(USER, Some(name))], quotas);
    let (entries, expected) = split_cases([
        (entry(&[], &rate), InvalidRequest),
        (entry(&[("group", Some("a"))], &rate), InvalidRequest),
        (entry(&[(USER, Some("a")), (USER, Some("b"))], &rate), InvalidRequest),
        (entry(&[(IP, None), (USER, Some("a"))], &rate), InvalidRequest),
        (entry(&[(IP, Some("no address"))], &[(CONNECTION_CREATION_RATE, Some(1.0))]), InvalidRequest),
        (entry(&[(IP, Some("10.0.2.1"))], &rate), InvalidRequest),
        (entry(&[(IP, Some("10.0.2.2"))], &[(CONNECTION_CREATION_RATE, Some(3e9))]), InvalidRequest),
        (user_entry("", &rate), InvalidRequest),
        (user_entry("a", &[(CONNECTION_CREATION_RATE, Some(1.0))]), InvalidRequest),
        (user_entry("b", &[(PRODUCER_BYTE_RATE, Some(0.0))]), InvalidRequest),
        (user_entry("c", &[(PRODUCER_BYTE_RATE, Some(f64::NAN))]), InvalidRequest),
        (user_entry("d", &[(PRODUCER_BYTE_RATE, Some(1.5))]), InvalidRequest),
        (user_entry("e", &[(PRODUCER_BYTE_RATE, Some(1.0)), (PRODUCER_BYTE_RATE, None)]), InvalidRequest),
        (user_entry("f", &[(PRODUCER_BYTE_RATE, None)]), OK),
        (user_entry("f", &[(CONSUMER_BYTE_RATE, None)]), InvalidRequest),
    ]);
    let response = tool.send(&wire::AlterClientQuotasRequest { entries, validate_only: false }).await?;
    tool.expect_codes("bad quotas", response.entries.iter().map(|result| result.error_code), &expected)?;
    for (components, code) in [
        (&[(USER, ANY, None), (USER, ANY, None)][..], InvalidRequest),
        (&[("", ANY, None)], InvalidRequest),
        (&[("group", ANY, None)], UnsupportedVersion),
        (&[(USER, EXACT, None)], InvalidRequest),
        (&[(USER, DEFAULT, Some("a"))], InvalidRequest),
        (&[(USER, ANY, Some("a"))], InvalidRequest),
        (&[(USER, 3, None)], InvalidRequest),
        (&[(IP, ANY, None), (USER, ANY, None)], InvalidRequest),
    ] {
        let response = tool.send(&filter(components, false)).await?;
        tool.expect_codes(&format!("{components:?}"), [response.error_code], &[code])?;
    }
    Some(())
}
