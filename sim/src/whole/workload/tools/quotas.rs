//! Sets, describes and removes quotas. The quotas apply to clients that do not exist, so that no other workload
//! is throttled.

use super::{OK, Tool, split};
use highwater_protocol::ErrorCode::{InvalidRequest, UnsupportedVersion};
use highwater_protocol::messages as wire;

pub(super) const USER: &str = "user";
pub(super) const CLIENT: &str = "client-id";
const IP: &str = "ip";

pub(super) const PRODUCED: &str = "producer_byte_rate";
pub(super) const FETCHED: &str = "consumer_byte_rate";
const SHARE_OF_TIME: &str = "request_percentage";
const CONNECTIONS: &str = "connection_creation_rate";

/// The DescribeClientQuotas match type for an exact entity name. The other match types follow.
pub(super) const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// A quota entity as pairs of entity type and name. A name of `None` denotes the default entity of its type.
type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

/// Builds an AlterClientQuotas entry for `entity`. A quota whose value is `None` is removed.
pub(super) fn entry(
    entity: Entity<'_>,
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
    tool: &mut Tool,
    filter: &wire::DescribeClientQuotasRequest,
    expected: &[f64],
) -> Option<()> {
    let answer = tool.ask(filter).await?;
    tool.expect_codes("a description of quotas", [answer.error_code], &[OK])?;
    let values = answer.entries.iter().flatten().flat_map(|entry| &entry.values);
    let mut found: Vec<f64> = values.map(|quota| quota.value).collect();
    found.sort_by(f64::total_cmp);
    tool.expect(&format!("{filter:?}"), found, expected)
}

pub(super) async fn alter(
    tool: &mut Tool,
    entries: &[wire::AlterClientQuotasRequestEntryData],
    validate_only: bool,
) -> Option<()> {
    let answer =
        tool.ask(&wire::AlterClientQuotasRequest { entries: entries.to_vec(), validate_only }).await?;
    tool.expect_codes("new quotas", answer.entries.iter().map(|of| of.error_code), &vec![OK; entries.len()])
}

/// Sets, describes and removes quotas for three entities: a user alone, the user with one client id, and the
/// user with the default client id.
pub(super) async fn set_and_remove(tool: &mut Tool) -> Option<()> {
    let name = tool.name.clone();
    let user = (USER, Some(&*name));
    let entities: [Entity<'_>; 3] = [&[user], &[user, (CLIENT, Some("app"))], &[(CLIENT, None), user]];
    let entries = [
        entry(entities[0], &[(PRODUCED, Some(1000.0)), (SHARE_OF_TIME, Some(12.5))]),
        entry(entities[1], &[(FETCHED, Some(2000.0))]),
        entry(entities[2], &[(FETCHED, Some(3000.0))]),
    ];
    let of_user = (USER, EXACT, Some(&*name));
    alter(tool, &entries, true).await?;
    expect_values(tool, &filter(&[of_user], false), &[]).await?;
    alter(tool, &entries, false).await?;
    expect_values(tool, &filter(&[of_user], false), &[12.5, 1000.0, 2000.0, 3000.0]).await?;
    expect_values(tool, &filter(&[of_user], true), &[12.5, 1000.0]).await?;
    expect_values(tool, &filter(&[of_user, (CLIENT, DEFAULT, None)], true), &[3000.0]).await?;
    expect_values(tool, &filter(&[of_user, (CLIENT, ANY, None)], false), &[2000.0, 3000.0]).await?;
    // Quotas that a request omits stay unchanged.
    alter(tool, &[entry(entities[0], &[(PRODUCED, None)])], false).await?;
    expect_values(tool, &filter(&[of_user], true), &[12.5]).await?;
    alter(tool, &entities.map(|entity| entry(entity, &[(FETCHED, None), (SHARE_OF_TIME, None)])), false)
        .await?;
    expect_values(tool, &filter(&[of_user], false), &[]).await
}

/// Checks that the controller rejects invalid quotas and that the broker rejects invalid quota filters.
pub(super) async fn refused_changes(tool: &mut Tool) -> Option<()> {
    let rate = [(PRODUCED, Some(1000.0))];
    let of_user = |name, quotas: &[_]| entry(&[(USER, Some(name))], quotas);
    let (entries, expected) = split([
        (entry(&[], &rate), InvalidRequest),
        (entry(&[("group", Some("a"))], &rate), InvalidRequest),
        (entry(&[(USER, Some("a")), (USER, Some("b"))], &rate), InvalidRequest),
        (entry(&[(IP, None), (USER, Some("a"))], &rate), InvalidRequest),
        (entry(&[(IP, Some("no address"))], &[(CONNECTIONS, Some(1.0))]), InvalidRequest),
        (entry(&[(IP, Some("10.0.2.1"))], &rate), InvalidRequest),
        (entry(&[(IP, Some("10.0.2.2"))], &[(CONNECTIONS, Some(3e9))]), InvalidRequest),
        (of_user("", &rate), InvalidRequest),
        (of_user("a", &[(CONNECTIONS, Some(1.0))]), InvalidRequest),
        (of_user("b", &[(PRODUCED, Some(0.0))]), InvalidRequest),
        (of_user("c", &[(PRODUCED, Some(f64::NAN))]), InvalidRequest),
        (of_user("d", &[(PRODUCED, Some(1.5))]), InvalidRequest),
        (of_user("e", &[(PRODUCED, Some(1.0)), (PRODUCED, None)]), InvalidRequest),
        (of_user("f", &[(PRODUCED, None)]), OK),
        (of_user("f", &[(FETCHED, None)]), InvalidRequest),
    ]);
    let answer = tool.ask(&wire::AlterClientQuotasRequest { entries, validate_only: false }).await?;
    tool.expect_codes("bad quotas", answer.entries.iter().map(|of| of.error_code), &expected)?;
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
        let answer = tool.ask(&filter(components, false)).await?;
        tool.expect_codes(&format!("{components:?}"), [answer.error_code], &[code])?;
    }
    Some(())
}
