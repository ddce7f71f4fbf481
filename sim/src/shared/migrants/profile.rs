//! O54: checks that the coordinator's description of a member includes every field that the member has sent,
//! although later heartbeats omit unchanged fields.

use std::sync::Arc;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::messages as wire;

use super::View;
use super::member::{Membership, Protocol};

/// The attributes that a member reports to its coordinator. Each type of group uses a subset of the fields.
#[derive(Debug, Default, PartialEq)]
struct Profile {
    instance_id: Option<String>,
    rack: Option<String>,
    /// Whether the description includes a client host, which the node derives from the connection.
    has_host: bool,
    names: Vec<String>,
    pattern: String,
    process_id: String,
    endpoint: Option<wire::StreamsEndpoint>,
    tags: Vec<wire::StreamsKeyValue>,
}

/// Builds a request that describes the member's group. Returns `None` for a classic member, which resends all
/// fields with each join.
pub(super) fn request(membership: &Membership, protocol: &Protocol) -> Option<GroupRequest> {
    let group_ids = vec![membership.group_id.clone()];
    match protocol {
        Protocol::Classic(_) => None,
        Protocol::Consumer(_) => Some(GroupRequest::ConsumerDescribe(Arc::default(), group_ids)),
        Protocol::Streams(_) => Some(GroupRequest::StreamsDescribe(group_ids)),
        Protocol::Share(_) => Some(GroupRequest::ShareGroupDescribe(wire::ShareGroupDescribeRequest {
            group_ids,
            ..Default::default()
        })),
    }
}

pub(super) fn compare(membership: &Membership, protocol: &Protocol, view: &mut View<'_>, reply: GroupReply) {
    let Some(described) = described(membership, reply) else { return };
    let mut said = Profile { rack: membership.rack.clone(), has_host: true, ..Profile::default() };
    if !matches!(protocol, Protocol::Share(_)) {
        said.instance_id.clone_from(&membership.instance_id);
    }
    if let Protocol::Streams(streams) = protocol {
        said.process_id.clone_from(&streams.process_id);
        said.endpoint.clone_from(&streams.endpoint);
        said.tags.clone_from(&streams.tags);
    } else {
        said.names = membership.names.names(view.topics);
        said.pattern = membership.pattern.pattern(view.topics);
    }
    if described != said {
        let Membership { group_id, member_id, .. } = membership;
        view.ledger.complain(
            "O54",
            format!("{member_id} of {group_id} sent {said:?}, but is described as {described:?}"),
        );
    }
}

/// Extracts the member's profile from a describe reply. Returns `None` unless the reply lists the member with
/// its current epoch, since a deposed coordinator may have an older epoch.
fn described(membership: &Membership, reply: GroupReply) -> Option<Profile> {
    let is_me = |member_id: &str, epoch: i32| member_id == membership.member_id && epoch == membership.epoch;
    match reply {
        GroupReply::ConsumerDescribe(mut groups) => {
            let me =
                groups.pop()?.1.ok()?.members.into_iter().find(|it| is_me(&it.member_id, it.member_epoch))?;
            Some(Profile {
                instance_id: me.instance_id,
                rack: me.rack_id,
                has_host: me.client_host.starts_with('/'),
                names: me.subscribed_topic_names,
                pattern: me.subscribed_topic_regex.unwrap_or_default(),
                ..Profile::default()
            })
        }
        GroupReply::StreamsDescribe(mut groups) => {
            let me =
                groups.pop()?.1.ok()?.members.into_iter().find(|it| is_me(&it.member_id, it.member_epoch))?;
            Some(Profile {
                instance_id: me.instance_id,
                rack: me.rack_id,
                has_host: me.client_host.starts_with('/'),
                process_id: me.process_id,
                endpoint: me.user_endpoint,
                tags: me.client_tags,
                ..Profile::default()
            })
        }
        GroupReply::ShareGroupDescribe(mut answer) => {
            let me =
                answer.groups.pop()?.members.into_iter().find(|it| is_me(&it.member_id, it.member_epoch))?;
            Some(Profile {
                rack: me.rack_id,
                has_host: me.client_host.starts_with('/'),
                names: me.subscribed_topic_names,
                ..Profile::default()
            })
        }
        _ => None,
    }
}
