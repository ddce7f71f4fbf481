//! O54: checks that the coordinator's description of a member includes every field that the member has sent,
//! although later heartbeats omit unchanged fields.

use std::sync::Arc;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::messages as wire;

use super::MemberContext;
use super::member::{MemberProtocol, MembershipView};

/// The attributes that a member reports to its coordinator. Each type of group uses a subset of the fields.
#[derive(Debug, Default, PartialEq)]
struct MemberProfile {
    instance_id: Option<String>,
    rack: Option<String>,
    /// Whether the coordinator's description of the member includes a client host, which the node derives from
    /// the connection.
    has_host: bool,
    names: Vec<String>,
    pattern: String,
    process_id: String,
    endpoint: Option<wire::StreamsEndpoint>,
    tags: Vec<wire::StreamsKeyValue>,
}

/// Builds a request that describes the member's group, to check that the coordinator retains fields that later
/// heartbeats omit. Returns `None` for a classic member, which resends all fields with each join.
pub(super) fn describe_request(
    membership: &MembershipView,
    protocol: &MemberProtocol,
) -> Option<GroupRequest> {
    let group_ids = vec![membership.group_id.clone()];
    match protocol {
        MemberProtocol::Classic(_) => None,
        MemberProtocol::Consumer(_) => Some(GroupRequest::ConsumerDescribe(Arc::default(), group_ids)),
        MemberProtocol::Streams(_) => Some(GroupRequest::StreamsDescribe(group_ids)),
        MemberProtocol::Share(_) => Some(GroupRequest::ShareGroupDescribe(wire::ShareGroupDescribeRequest {
            group_ids,
            ..Default::default()
        })),
    }
}

pub(super) fn check_description(
    membership: &MembershipView,
    protocol: &MemberProtocol,
    context: &mut MemberContext<'_>,
    reply: GroupReply,
) {
    let Some(described) = described_profile(membership, reply) else { return };
    let mut expected =
        MemberProfile { rack: membership.rack.clone(), has_host: true, ..MemberProfile::default() };
    if !matches!(protocol, MemberProtocol::Share(_)) {
        expected.instance_id.clone_from(&membership.instance_id);
    }
    if let MemberProtocol::Streams(streams) = protocol {
        expected.process_id.clone_from(&streams.process_id);
        expected.endpoint.clone_from(&streams.endpoint);
        expected.tags.clone_from(&streams.tags);
    } else {
        expected.names = membership.names.names(context.topics);
        expected.pattern = membership.pattern.pattern(context.topics);
    }
    if described != expected {
        let MembershipView { group_id, member_id, .. } = membership;
        context.history.report_violation(
            "O54",
            format!("{member_id} of {group_id} sent {expected:?}, but is described as {described:?}"),
        );
    }
}

/// Extracts the member's attributes, such as its rack and subscription, from a describe reply. Returns `None`
/// unless the reply lists the member with its current epoch, since a deposed coordinator may have an older
/// epoch.
fn described_profile(membership: &MembershipView, reply: GroupReply) -> Option<MemberProfile> {
    let is_own_entry =
        |member_id: &str, epoch: i32| member_id == membership.member_id && epoch == membership.epoch;
    match reply {
        GroupReply::ConsumerDescribe(mut groups) => {
            let member = groups
                .pop()?
                .1
                .ok()?
                .members
                .into_iter()
                .find(|it| is_own_entry(&it.member_id, it.member_epoch))?;
            Some(MemberProfile {
                instance_id: member.instance_id,
                rack: member.rack_id,
                has_host: member.client_host.starts_with('/'),
                names: member.subscribed_topic_names,
                pattern: member.subscribed_topic_regex.unwrap_or_default(),
                ..MemberProfile::default()
            })
        }
        GroupReply::StreamsDescribe(mut groups) => {
            let member = groups
                .pop()?
                .1
                .ok()?
                .members
                .into_iter()
                .find(|it| is_own_entry(&it.member_id, it.member_epoch))?;
            Some(MemberProfile {
                instance_id: member.instance_id,
                rack: member.rack_id,
                has_host: member.client_host.starts_with('/'),
                process_id: member.process_id,
                endpoint: member.user_endpoint,
                tags: member.client_tags,
                ..MemberProfile::default()
            })
        }
        GroupReply::ShareGroupDescribe(mut response) => {
            let member = response
                .groups
                .pop()?
                .members
                .into_iter()
                .find(|it| is_own_entry(&it.member_id, it.member_epoch))?;
            Some(MemberProfile {
                rack: member.rack_id,
                has_host: member.client_host.starts_with('/'),
                names: member.subscribed_topic_names,
                ..MemberProfile::default()
            })
        }
        _ => None,
    }
}
