//! Reads the ACLs of a mirror's source cluster, and creates the ACLs with which `promote --fence` denies writes
//! there.

use super::catalog::missing_cluster_permission;
use super::{SourceClient, read_error};
use highwater_client::ClientError;
use highwater_core::security::{Acl, Permission, ResourceType};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::catalog::{SourceCatalog, fence_acl};
use highwater_mirror::decision::Decision;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::selection::MirrorSelection;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AclCreation, CreateAclsRequest, DescribeAclsRequest, DescribeTransactionsRequest,
};

/// The value that matches anything in the enum fields of a DescribeAcls filter.
const ANY: i8 = 1;

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// A resource name that is unlikely to have an ACL. Requests for this name reveal the client's permissions and
/// how the cluster treats resources without ACLs.
const UNUSED_NAME: &str = "0-highwater-mirror-check";

/// Which principals a cluster allows to use a resource that has no ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultAccess {
    /// The cluster has no authorizer, so it allows every request.
    NoAuthorizer,
    /// Every principal may use a resource that has no ACL.
    Open,
    /// Only super users may use a resource that has no ACL.
    Closed,
    /// The broker hides `allow.everyone.if.no.acl.found`, and the client's user may access a resource that has
    /// no ACL. Either access is open, or this user is a super user.
    OpenOrSuperUser,
    /// It is unknown who may use a resource that has no ACL: the broker did not report
    /// `allow.everyone.if.no.acl.found`, and the client could not test its own access to such a resource.
    Unknown,
}

/// The result of a DescribeAcls request to the source.
enum DescribeAclsResult {
    /// The source returned its ACLs. Holds the ACLs that Highwater supports, and a note for the operator about
    /// each other ACL, which the mirror cannot copy.
    Read(SortedSet<Acl>, Vec<MirrorFinding>),
    NoAuthorizer,
    Denied,
}

impl SourceClient {
    async fn describe_acls(&self) -> Result<DescribeAclsResult, SourceError> {
        self.describe_acls_by_name(None).await
    }

    async fn describe_acls_by_name(&self, name: Option<&str>) -> Result<DescribeAclsResult, SourceError> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: name.map(str::to_owned),
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response = match self.send(&request).await {
            Err(ClientError::UnsupportedApi(_)) => return Ok(DescribeAclsResult::NoAuthorizer),
            response => response.map_err(|error| self.describe_error(&error))?,
        };
        match response.error_code {
            ErrorCode::None => {}
            ErrorCode::SecurityDisabled => return Ok(DescribeAclsResult::NoAuthorizer),
            ErrorCode::ClusterAuthorizationFailed => return Ok(DescribeAclsResult::Denied),
            code => return Err(read_error("ACLs", code)),
        }
        let (mut acls, mut findings) = (SortedSet::new(), Vec::new());
        for resource in response.resources {
            for acl in resource.acls {
                let creation = AclCreation {
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name.clone(),
                    resource_pattern_type: resource.pattern_type,
                    principal: acl.principal,
                    host: acl.host,
                    operation: acl.operation,
                    permission_type: acl.permission_type,
                };
                let is_denial = creation.permission_type == Permission::Deny as i8;
                match Acl::from_creation(creation) {
                    Ok(acl) => drop(acls.insert(acl)),
                    Err(reason) => {
                        let message = format!("An ACL on {} stays behind: {reason}", resource.resource_name);
                        let finding = MirrorFinding::new(FindingVerdict::Note, message);
                        findings.push(if is_denial { finding.needing(Decision::Acls) } else { finding });
                    }
                }
            }
        }
        Ok(DescribeAclsResult::Read(acls, findings))
    }

    pub(super) async fn add_acls(
        &self,
        selection: &MirrorSelection,
        catalog: &mut SourceCatalog,
    ) -> Result<(), SourceError> {
        match self.describe_acls().await? {
            DescribeAclsResult::NoAuthorizer => {}
            DescribeAclsResult::Denied => {
                catalog.missing_permissions.push(missing_cluster_permission("describe", "ACLs"));
            }
            DescribeAclsResult::Read(acls, findings) => {
                catalog.listed_items += acls.len();
                let (copied, excluded): (SortedSet<_>, SortedSet<_>) =
                    acls.into_iter().partition(|acl| selection.is_acl_selected(acl));
                let message = format!("--exclude-acls leaves out {} of the source's ACLs.", excluded.len());
                catalog.findings.extend(findings);
                catalog.findings.extend(
                    (!excluded.is_empty()).then(|| MirrorFinding::new(FindingVerdict::Excluded, message)),
                );
                (catalog.acls, catalog.excluded_acls) = (Some(copied), excluded);
            }
        }
        Ok(())
    }

    /// Adds a note for the operator to `catalog` if the mirror's user lacks the describe permission on the
    /// source cluster. Without that permission, ListGroups silently omits the groups that the user may not
    /// describe. With it, ListGroups returns all groups, and the mirror detects those that it may not read.
    pub(super) async fn note_hidden_groups(&self, catalog: &mut SourceCatalog) -> Result<(), SourceError> {
        if matches!(self.describe_acls_by_name(Some(UNUSED_NAME)).await?, DescribeAclsResult::Denied) {
            let message = "The source hides the groups that the mirror's user may not describe, because that user lacks the \
                            describe permission on the cluster. `highwater mirror verify` as a user who sees all names them.";
            catalog.findings.push(MirrorFinding::new(FindingVerdict::Note, message));
        }
        Ok(())
    }

    /// Returns a note on the selected topics that the source's ACLs name and the client's user may not describe. The
    /// source does not reveal whether they exist. It logs each denial, so callers should not repeat this check needlessly.
    /// Omits the names for which `is_known` holds.
    pub async fn hidden_topics(
        &self,
        selection: &MirrorSelection,
        is_known: impl Fn(&str) -> bool,
    ) -> Result<Option<MirrorFinding>, SourceError> {
        let DescribeAclsResult::Read(acls, _) = self.describe_acls().await? else { return Ok(None) };
        let labels =
            SortedMap::from_iter(acls.iter().flat_map(|acl| selection.topics_suggested_by(acl, UNUSED_NAME)));
        let names = Vec::from_iter(labels.keys().filter(|name| !is_known(name)).cloned());
        let mut topics = self.metadata(Some(&names), false).await?.topics;
        topics.retain(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed);
        let mut hidden = Vec::from_iter(topics.iter().filter_map(|topic| labels.get(topic.name.as_ref()?)));
        if hidden.is_empty() {
            return Ok(None);
        }
        hidden.sort();
        let message = format!(
            "The source's ACLs name topics that the mirror's user may not describe: {}. If they exist, they are not copied \
             until that user has the read and describe-configs permissions on them. --exclude-topics leaves them out.",
            format_name_list(&hidden)
        );
        Ok(Some(MirrorFinding::new(FindingVerdict::Note, message)))
    }

    /// Determines who may use a resource without ACLs in the cluster to which this client connects. Reads the
    /// broker setting `allow.everyone.if.no.acl.found`. If the broker does not report it, infers the result
    /// from the client's own access to a resource that has no ACL.
    pub async fn default_access(&self) -> Result<DefaultAccess, SourceError> {
        let acls = match self.describe_acls().await? {
            DescribeAclsResult::NoAuthorizer => return Ok(DefaultAccess::NoAuthorizer),
            DescribeAclsResult::Read(acls, _) => Some(acls),
            DescribeAclsResult::Denied => None,
        };
        let has_no_acl = |resource_type| {
            let covers = |acl: &Acl| acl.resource_type == resource_type && acl.covers_name(UNUSED_NAME);
            acls.as_ref().is_some_and(|acls| !acls.iter().any(covers))
        };
        let probed = self.metadata(Some(&[UNUSED_NAME.to_owned()]), false).await?;
        // Many clusters have a wildcard ACL for topics, but few have one for transactional ids.
        let is_allowed = if has_no_acl(ResourceType::Topic) {
            Some(probed.topics.iter().all(|topic| topic.error_code != ErrorCode::TopicAuthorizationFailed))
        } else if has_no_acl(ResourceType::TransactionalId) {
            self.can_describe_transaction(UNUSED_NAME).await
        } else {
            None
        };
        Ok(match self.broker_setting(ALLOW_EVERYONE).await {
            Some(value) if value.trim().eq_ignore_ascii_case("true") => DefaultAccess::Open,
            Some(_) => DefaultAccess::Closed,
            None if is_allowed.is_none() => DefaultAccess::Unknown,
            None if is_allowed == Some(true) => DefaultAccess::OpenOrSuperUser,
            None => DefaultAccess::Closed,
        })
    }

    /// Returns whether the client's user may describe the transactional id `id`. Any broker will do, because it
    /// checks the permission before it looks up the coordinator. Returns `None` if the request fails, as it
    /// does before Kafka 3.0 (KIP-664).
    async fn can_describe_transaction(&self, id: &str) -> Option<bool> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let response = self.send(&request).await.ok()?;
        Some(response.transaction_states.first()?.error_code != ErrorCode::TransactionalIdAuthorizationFailed)
    }

    /// Creates ACLs at the source that deny all principals writes to `topics`, for `promote --fence`. Super
    /// users can still write. Fails without creating any ACL if the source's ACLs are readable and one of the
    /// topics has none, because its first ACL could lock out its consumers.
    pub async fn fence(&self, topics: &[String]) -> Result<(), SourceError> {
        self.check_fence(topics).await?;
        let request = CreateAclsRequest {
            creations: topics.iter().map(|topic| fence_acl(topic).to_creation()).collect(),
        };
        let response = self.send(&request).await.map_err(|error| self.describe_error(&error))?;
        let Some(result) = response.results.into_iter().find(|result| result.error_code.is_error()) else {
            return Ok(());
        };
        Err(match result.error_code {
            ErrorCode::SecurityDisabled => {
                SourceError::Unusable(failure_message("the source has no authorizer"))
            }
            ErrorCode::ClusterAuthorizationFailed => SourceError::Denied(failure_message(
                "the mirror's user lacks the alter permission on that cluster",
            )),
            code => super::describe_error(
                "Writes at the source cannot be denied",
                &ClientError::Kafka(code, result.error_message),
            ),
        })
    }

    /// Returns those `topics` that lack the ACL of [`Self::fence`], or `None` if the source's ACLs cannot be read.
    pub(crate) async fn unfenced_topics(&self, topics: &[String]) -> Option<Vec<String>> {
        let Ok(DescribeAclsResult::Read(acls, _)) = self.describe_acls().await else { return None };
        Some(topics.iter().filter(|topic| !acls.contains(&fence_acl(topic))).cloned().collect())
    }

    /// Rejects a fence that would lock out consumers. Changes nothing.
    pub(crate) async fn check_fence(&self, topics: &[String]) -> Result<(), SourceError> {
        // If the source has no authorizer or the user may not describe ACLs, skip this check: CreateAcls then
        // fails with the reason.
        if let DescribeAclsResult::Read(acls, _) = self.describe_acls().await? {
            // A topic without an ACL cannot be fenced. If it is open to everybody, its first ACL would lock out
            // its consumers and the mirror. Otherwise only super users write to it, and no ACL stops them.
            if let Some(topic) = topics.iter().find(|topic| !acls.iter().any(|acl| covers_topic(acl, topic)))
            {
                let reason = unfenceable_reason(topic, self.default_access().await?);
                return Err(SourceError::Unusable(failure_message(&reason)));
            }
        }
        Ok(())
    }
}

fn unfenceable_reason(topic: &str, access: DefaultAccess) -> String {
    if access == DefaultAccess::Closed {
        return format!(
            "{topic} has no ACL there, so only super users can write to it, and no ACL stops them. Stop the producers \
             and leave --fence out."
        );
    }
    let condition = if access == DefaultAccess::Open { "Because" } else { "If" };
    format!(
        "{topic} has no ACL there. {condition} {ALLOW_EVERYONE} is true, its first one would lock out its consumers and \
         the mirror. Allow them to read it first, or stop the producers and leave --fence out."
    )
}

fn failure_message(reason: &str) -> String {
    format!("Writes at the source cannot be denied: {reason}")
}

fn covers_topic(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic && acl.covers_name(topic)
}
