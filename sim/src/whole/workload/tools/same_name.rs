//! Gives the same name to resources of all kinds and removes them one by one. Each removal must leave all other
//! resources unchanged.

use super::configs::{self, DELETE, FROM_GROUP, FROM_SUBSCRIPTION, FROM_TOPIC, SET};
use super::{AdminTool, OK, acls, quotas, repeats, topics, users};
use crate::whole::client::{SimClient, node_host};
use highwater_core::metadata::resource_type::{CLIENT_METRICS, GROUP, TOPIC};
use highwater_core::security::scram::Hash;
use highwater_core::security::{PatternType, Permission, ResourceType};
use highwater_protocol::{Uuid, messages as wire};

/// A kind of resource that an admin client can create. The check creates all kinds under the same name, to show
/// that they are independent.
#[derive(Clone, Copy, Debug, PartialEq)]
enum NamedResource {
    /// A topic with one config override.
    Topic,
    Settings {
        resource_type: i8,
        source: i8,
        setting: (&'static str, &'static str),
    },
    Quota {
        entity_type: &'static str,
        quota: (&'static str, f64),
    },
    Acl(ResourceType),
    User,
}

const TOPIC_SETTING: (&str, &str) = ("segment.ms", "9000");

const RESOURCES: [NamedResource; 9] = [
    NamedResource::Topic,
    NamedResource::Settings {
        resource_type: GROUP,
        source: FROM_GROUP,
        setting: ("share.delivery.count.limit", "4"),
    },
    NamedResource::Settings {
        resource_type: CLIENT_METRICS,
        source: FROM_SUBSCRIPTION,
        setting: ("interval.ms", "1000"),
    },
    NamedResource::Quota { entity_type: quotas::USER, quota: (quotas::CONSUMER_BYTE_RATE, 1.0) },
    NamedResource::Quota { entity_type: quotas::CLIENT, quota: (quotas::PRODUCER_BYTE_RATE, 2.0) },
    NamedResource::Acl(ResourceType::Topic),
    NamedResource::Acl(ResourceType::Group),
    NamedResource::Acl(ResourceType::TransactionalId),
    NamedResource::User,
];

/// Creates all kinds of resources under one name, removes them in random order, and checks all of them after
/// each removal.
pub(super) async fn check_resources_are_independent(tool: &mut AdminTool) -> Option<()> {
    let topic_id = repeats::create_topic(tool).await?;
    for resource in RESOURCES {
        resource.add(tool).await?;
    }
    check_client_id_is_not_throttled(tool).await?;
    let mut remaining = RESOURCES.to_vec();
    loop {
        for resource in RESOURCES {
            resource.expect(tool, remaining.contains(&resource)).await?;
        }
        if remaining.is_empty() {
            return Some(());
        }
        let next = tool.client.rng.below(remaining.len() as u64) as usize;
        remaining.remove(next).remove(tool, topic_id).await?;
    }
}

/// Checks that the quota of the user named `tool.name`, one fetched byte per second, does not apply to a client
/// id with the same name.
async fn check_client_id_is_not_throttled(tool: &mut AdminTool) -> Option<()> {
    let mut client = SimClient::new(&tool.client.world, tool.client.rng.fork(), tool.name.clone());
    let partitions = vec![wire::FetchPartition { partition_max_bytes: 1000, ..Default::default() }];
    let topics =
        vec![wire::FetchTopic { topic: tool.topic.name.clone(), topic_id: tool.topic.id, partitions }];
    let request = wire::FetchRequest { topics, ..Default::default() };
    for _ in 0..2 {
        let version = client.pick_version::<wire::FetchRequest>();
        let response = client.send_to_host(&node_host(tool.broker), &request, version).await?;
        tool.expect("the throttle of a client id that is a user's name", response.throttle_time_ms, 0)?;
    }
    Some(())
}

impl NamedResource {
    async fn add(self, tool: &mut AdminTool) -> Option<()> {
        let name = tool.name.clone();
        match self {
            Self::Topic => {
                configs::alter(tool, (TOPIC, &name), &[(SET, TOPIC_SETTING.0, Some(TOPIC_SETTING.1))]).await
            }
            Self::Settings { resource_type, setting, .. } => {
                configs::alter(tool, (resource_type, &name), &[(SET, setting.0, Some(setting.1))]).await
            }
            Self::Quota { entity_type, quota } => {
                let entry = quotas::entry(&[(entity_type, Some(&name))], &[(quota.0, Some(quota.1))]);
                quotas::alter(tool, &[entry], false).await
            }
            Self::Acl(kind) => {
                let acl = wire::AclCreation {
                    resource_type: kind as i8,
                    principal: format!("User:{name}"),
                    ..acls::acl_creation(&name, PatternType::Literal, "*", Permission::Allow)
                };
                let request = wire::CreateAclsRequest { creations: vec![acl] };
                repeats::send_expecting_success(tool, &request, |response| response.results[0].error_code, OK)
                    .await
            }
            Self::User => users::add(tool, users::upsertion(&name, Hash::Sha256)).await,
        }
    }

    async fn remove(self, tool: &mut AdminTool, topic_id: Uuid) -> Option<()> {
        let name = tool.name.clone();
        match self {
            Self::Topic => repeats::delete_topic(tool, topic_id).await,
            Self::Settings { resource_type, setting, .. } => {
                configs::alter(tool, (resource_type, &name), &[(DELETE, setting.0, None)]).await
            }
            Self::Quota { entity_type, quota } => {
                quotas::alter(
                    tool,
                    &[quotas::entry(&[(entity_type, Some(&name))], &[(quota.0, None)])],
                    false,
                )
                .await
            }
            Self::Acl(kind) => {
                let filter = wire::DeleteAclsFilter {
                    resource_type_filter: kind as i8,
                    pattern_type_filter: PatternType::Literal as i8,
                    ..acls::deletion_filter(&name)
                };
                let request = wire::DeleteAclsRequest { filters: vec![filter] };
                repeats::send_expecting_success(
                    tool,
                    &request,
                    |response| response.filter_results[0].error_code,
                    OK,
                )
                .await
            }
            Self::User => users::remove(tool, Hash::Sha256).await,
        }
    }

    async fn expect(self, tool: &mut AdminTool, should_exist: bool) -> Option<()> {
        let name = tool.name.clone();
        let count = usize::from(should_exist);
        match self {
            Self::Topic if should_exist => {
                configs::expect_settings(tool, (TOPIC, &name), FROM_TOPIC, &[TOPIC_SETTING]).await
            }
            Self::Topic => topics::expect_partitions(tool, &[name], &[]).await.map(drop),
            Self::Settings { resource_type, source, setting } => {
                configs::expect_settings(tool, (resource_type, &name), source, &[setting][..count]).await
            }
            Self::Quota { entity_type, quota } => {
                let filter = quotas::filter(&[(entity_type, quotas::EXACT, Some(&name))], false);
                quotas::expect_values(tool, &filter, &[quota.1][..count]).await
            }
            Self::Acl(kind) => {
                let filter = wire::DescribeAclsRequest {
                    resource_type_filter: kind as i8,
                    ..acls::describe_request(&name, acls::ANY)
                };
                acls::expect_count(tool, &filter, count).await
            }
            Self::User => users::expect_mechanisms(tool, &[Hash::Sha256][..count]).await,
        }
    }
}
