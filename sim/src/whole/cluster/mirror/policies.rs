//! The ACLs, quotas and topic settings of the migration, which the source's operator changes during the faults.
//!
//! After the faults the target must have the same ones, and it must never have an ACL that the operator did not
//! request (O83, O84). These changes are all of the kind that a mirror copies unchanged. The `procedures` module
//! covers the exceptions.

use super::history::{ClusterSide, MigrationContext, MigrationStage};
use super::{ClusterPair, ORDERS, RETAINED, TOPICS};
use crate::shared::scenario::MirrorCutover;
use crate::whole::client::{RequestTarget, SimClient};
use crate::whole::workload::admin::{self, TOPIC_RESOURCE};
use crate::whole::workload::writing::produce_request;
use highwater_client::Login;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::metadata::{ConfigResource, MetadataImage, QuotaEntity};
use highwater_core::security::{Acl, AclFilter, Operation, PatternType, Permission, Resource, ResourceType};
use highwater_core::sorted::SortedSet;
use highwater_protocol::{ErrorCode, messages as wire};
use std::sync::Arc;

/// The user of the producers that are subject to ACLs. All other clients are super users.
pub(super) const PRODUCER: &str = "ada";

pub(super) fn producer_login() -> Login {
    Login::Plain(PRODUCER.into(), "password".into())
}

/// Returns an ACL that allows `user` an operation from all hosts. A name such as `a*` stands for a prefix.
pub(super) fn allow(operation: Operation, Resource(resource_type, name): Resource<'_>, user: &str) -> Acl {
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    Acl {
        resource_type,
        pattern: if prefix.is_some() { PatternType::Prefixed } else { PatternType::Literal },
        name: prefix.unwrap_or(name).to_owned(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    }
}

/// Returns the opposite of `allow`.
pub(super) fn deny(operation: Operation, resource: Resource<'_>, user: &str) -> Acl {
    Acl { permission: Permission::Deny, ..allow(operation, resource, user) }
}

/// Returns the ACL that `promote --fence` must create at the source.
pub(super) fn fence(topic: &str) -> Acl {
    deny(Operation::Write, Resource::topic(topic), "*")
}

pub(super) fn acls_of(image: &MetadataImage) -> SortedSet<Acl> {
    image.security().acls.iter().cloned().collect()
}

/// Describes how the `actual` ACLs of a cluster differ from the `expected` ones, if they do.
pub(super) fn acl_difference(actual: &SortedSet<Acl>, expected: &SortedSet<Acl>) -> Option<String> {
    let unexpected = Vec::from_iter(actual.difference(expected).map(Acl::to_string));
    let missing = Vec::from_iter(expected.difference(actual).map(Acl::to_string));
    (actual != expected).then(|| format!("has the unexpected ACLs {unexpected:?}, and lacks {missing:?}"))
}

/// Returns a request that sets a quota, or removes it if `value` is `None`.
pub(super) fn quota_request(
    entity: &QuotaEntity,
    key: &str,
    value: Option<f64>,
) -> wire::AlterClientQuotasRequest {
    let parts = entity
        .0
        .iter()
        .cloned()
        .map(|(entity_type, entity_name)| wire::EntityData { entity_type, entity_name });
    let ops =
        vec![wire::OpData { key: key.to_owned(), value: value.unwrap_or_default(), remove: value.is_none() }];
    let entries = vec![wire::AlterClientQuotasRequestEntryData { entity: parts.collect(), ops }];
    wire::AlterClientQuotasRequest { entries, validate_only: false }
}

/// Returns a request that sets or removes the one quota that changes during the migration.
pub(super) fn migration_quota_request(rate: Option<f64>) -> wire::AlterClientQuotasRequest {
    let entity = QuotaEntity(vec![("user".to_owned(), Some("bob".to_owned()))]);
    quota_request(&entity, "producer_byte_rate", rate)
}

/// Writes one record, and retries until the broker either accepts it or denies the permission. Returns whether
/// the broker accepted it.
pub(super) async fn may_write(client: &mut SimClient, name: &str) -> bool {
    loop {
        client.back_off().await;
        let Some(topic) = admin::find_topic(client, name).await else { continue };
        let request = produce_request(&topic, 0, BatchBuilder::new(Codec::None), b"probe");
        let Some(response) = client.send(RequestTarget::Leader(topic.key(0)), &request).await else {
            continue;
        };
        match response.responses[0].partition_responses[0].error_code {
            ErrorCode::None => return true,
            ErrorCode::TopicAuthorizationFailed => return false,
            code => client.invalidate_routes_on_error(code),
        }
    }
}

fn producer_acls() -> [Acl; 2] {
    [ResourceType::Topic, ResourceType::TransactionalId]
        .map(|resource_type| allow(Operation::All, Resource(resource_type, "*"), PRODUCER))
}

impl ClusterPair {
    /// Returns a client for a producer. At a source with an authorizer, it is subject to the ACLs.
    pub(super) fn producer_client(&mut self, side: ClusterSide, name: &str) -> SimClient {
        let client = self.client(side, name);
        let is_restricted = side == ClusterSide::Source && self.migration.features.has_authorizer(side);
        if is_restricted { client.with_login(producer_login()) } else { client }
    }

    /// Gives the producers their permissions, if the source has an authorizer.
    pub(super) async fn authorize_producers(&mut self) -> Option<()> {
        if !self.migration.features.has_authorizer(ClusterSide::Source) {
            return Some(());
        }
        self.migration.history().requested_acls.extend(producer_acls());
        let mut client = self.client(ClusterSide::Source, "setup");
        let request =
            wire::CreateAclsRequest { creations: producer_acls().iter().map(Acl::to_creation).collect() };
        let task = self.clients.spawn(async move {
            let has_failed =
                |it: wire::CreateAclsResponse| it.results.iter().any(|it| it.error_code.is_error());
            while client.send(RequestTarget::Controller, &request).await.is_none_or(has_failed) {
                client.back_off().await;
            }
        });
        self.await_task("the creation of the producers' ACLs", task).await
    }

    pub(super) fn start_policy_changes(&mut self) {
        let client = self.client(ClusterSide::Source, "policies");
        self.spawn(MigrationStage::Settling, change_policies(client, self.migration.clone()));
    }

    /// Waits until the target has the source's ACLs (O83), and its quotas and topic settings (O84).
    pub(super) async fn await_copied_policies(&mut self) -> Option<()> {
        self.await_condition("O83", &|pair| pair.copied_acl_difference().map_or(Ok(()), Err)).await?;
        self.await_condition("O84", &|pair| pair.copied_value_difference().map_or(Ok(()), Err)).await
    }

    fn copied_acl_difference(&self) -> Option<String> {
        let [target, source] = [&self.target, &self.source].map(|it| it.newest_image().unwrap_or_default());
        let expected =
            if self.migration.features.should_copy_rules { acls_of(&source) } else { SortedSet::new() };
        acl_difference(&acls_of(&target), &expected).map(|difference| format!("the target {difference}"))
    }

    fn copied_value_difference(&self) -> Option<String> {
        let [target, source] = [&self.target, &self.source].map(|it| it.newest_image().unwrap_or_default());
        let actual = Vec::from_iter(target.quotas());
        let expected = if self.migration.features.should_copy_rules {
            Vec::from_iter(source.quotas())
        } else {
            Vec::new()
        };
        if actual != expected {
            return Some(format!("the target has the quotas {actual:?} instead of {expected:?}"));
        }
        let [actual, expected] = [&target, &source]
            .map(|image| image.topic(ORDERS).map(|it| image.config(&ConfigResource::Topic(it.id))));
        (actual != expected).then(|| format!("{ORDERS} has the settings {actual:?} instead of {expected:?}"))
    }

    /// Checks that the producers may move to the target, that it has no fence or other unrequested ACL, and that
    /// the source is fenced if and only if the operator asked for that (O83).
    pub(super) async fn check_policies_after_cutover(&mut self) -> Option<()> {
        let features = &self.migration.features;
        let is_fenced = features.cutover == MirrorCutover::PromoteWithFence;
        let requested = self.migration.history().requested_acls.clone();
        let copied = acls_of(&*self.target.newest_image()?);
        let is_copying = features.should_copy_rules && features.has_authorizer(ClusterSide::Source);
        if !copied.is_subset(&requested)
            || producer_acls().iter().any(|acl| copied.contains(acl) != is_copying)
        {
            self.migration
                .report_violation("O83", format_args!("after the cutover the target has {copied:?}"));
        }
        if let Some(source) = self.source.newest_image()
            && !is_fenced
            && !acls_of(&source).is_subset(&requested)
        {
            self.migration
                .report_violation("O83", "the mirror has created ACLs at the source without --fence");
        }
        if is_fenced {
            self.check_source_is_fenced().await?;
        }
        self.check_no_violation()
    }

    async fn check_source_is_fenced(&mut self) -> Option<()> {
        let mut client = self.producer_client(ClusterSide::Source, "forgotten");
        let migration = self.migration.clone();
        let task = self.clients.spawn(async move {
            for topic in TOPICS {
                if may_write(&mut client, topic).await {
                    migration
                        .report_violation("O83", format_args!("{topic} accepts a write despite the fence"));
                }
            }
            migration.update_totals(|totals| totals.fenced_promotions += 1);
        });
        self.await_task("a write to the fenced source", task).await
    }
}

/// Changes ACLs, a quota and topic settings at the source during the fault stage. Does not retry a failed change.
async fn change_policies(mut client: SimClient, migration: Arc<MigrationContext>) {
    while migration.is_before(MigrationStage::Settling) {
        client.sleep_between(100, 1000).await;
        match client.rng.below(4) {
            0 => {
                let rate = *client.rng.pick(&[None, Some(1000.0), Some(2000.5)]);
                client.send(RequestTarget::Controller, &migration_quota_request(rate)).await;
            }
            1 => {
                let name = *client.rng.pick(&["segment.ms", "max.message.bytes"]);
                let value = client.rng.within(100_000, 200_000).to_string();
                admin::configure(&mut client, (TOPIC_RESOURCE, ORDERS), &[(name, &value)]).await;
            }
            _ if migration.features.has_authorizer(ClusterSide::Source) => {
                change_acl(&mut client, &migration).await;
            }
            _ => {}
        }
    }
}

async fn change_acl(client: &mut SimClient, migration: &MigrationContext) {
    let acls = [
        allow(Operation::Read, Resource::topic(ORDERS), "bob"),
        allow(Operation::Describe, Resource::topic("re*"), "bob"),
        deny(Operation::Read, Resource::topic(RETAINED), "bob"),
    ];
    let acl = client.rng.pick(&acls);
    if client.rng.happens(600) {
        migration.history().requested_acls.insert(acl.clone());
        client
            .send(RequestTarget::Controller, &wire::CreateAclsRequest { creations: vec![acl.to_creation()] })
            .await;
    } else {
        let filters = vec![AclFilter::delete_exactly(acl)];
        client.send(RequestTarget::Controller, &wire::DeleteAclsRequest { filters }).await;
    }
}
