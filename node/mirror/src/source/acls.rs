//! Reads the ACLs of a mirror's source cluster, and creates the ACLs with which `promote --fence` denies writes
//! there.

use super::catalog::lacks_on_cluster;
use super::{Source, refused};
use highwater_client::ClientError;
use highwater_core::security::{Acl, ResourceType};
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::{Catalog, fence};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict};
use highwater_mirror::selection::Selection;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AclCreation, CreateAclsRequest, DescribeAclsRequest, DescribeTransactionsRequest,
};

/// The value that matches anything in the enum fields of a DescribeAcls filter.
const ANY: i8 = 1;

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// A resource name that is unlikely to have an ACL. Used to probe the source's permissions.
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
    /// The default access could not be determined, either from the broker's setting or by a probe.
    Unknown,
}

/// The result of a DescribeAcls request to the source.
enum Acls {
    /// The ACLs that were read, and a finding for each ACL that cannot be copied.
    Read(SortedSet<Acl>, Vec<Finding>),
    NoAuthorizer,
    Denied,
}

impl Source {
    async fn acls(&self) -> Result<Acls, SourceError> {
        self.acls_named(None).await
    }

    async fn acls_named(&self, name: Option<&str>) -> Result<Acls, SourceError> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: name.map(str::to_owned),
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let answer = match self.send(&request).await {
            Err(ClientError::UnsupportedApi(_)) => return Ok(Acls::NoAuthorizer),
            answer => answer.map_err(|error| self.explain(&error))?,
        };
        match answer.error_code {
            ErrorCode::None => {}
            ErrorCode::SecurityDisabled => return Ok(Acls::NoAuthorizer),
            ErrorCode::ClusterAuthorizationFailed => return Ok(Acls::Denied),
            code => return Err(refused("ACLs", code)),
        }
        let (mut acls, mut findings) = (SortedSet::new(), Vec::new());
        for resource in answer.resources {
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
                match Acl::of(creation) {
                    Ok(acl) => drop(acls.insert(acl)),
                    Err(why) => {
                        let sentence = format!("An ACL on {} stays behind: {why}", resource.resource_name);
                        findings.push(Finding::new(Verdict::Note, sentence));
                    }
                }
            }
        }
        Ok(Acls::Read(acls, findings))
    }

    pub(super) async fn add_acls(
        &self,
        selection: &Selection,
        catalog: &mut Catalog,
    ) -> Result<(), SourceError> {
        match self.acls().await? {
            Acls::NoAuthorizer => {}
            Acls::Denied => catalog.missing_rights.push(lacks_on_cluster("describe", "ACLs")),
            Acls::Read(acls, findings) => {
                catalog.listed_items += acls.len();
                let (copied, excluded): (SortedSet<_>, SortedSet<_>) =
                    acls.into_iter().partition(|acl| selection.has_acl(acl));
                let sentence = format!("--exclude-acls leaves out {} of the source's ACLs.", excluded.len());
                catalog.findings.extend(findings);
                catalog
                    .findings
                    .extend((!excluded.is_empty()).then(|| Finding::new(Verdict::Excluded, sentence)));
                (catalog.acls, catalog.excluded_acls) = (Some(copied), excluded);
            }
        }
        Ok(())
    }

    /// Adds a finding that groups may be hidden if the mirror's user may not describe the source cluster. With
    /// that permission, ListGroups returns all groups, and the mirror then detects the groups that it may not
    /// read.
    pub(super) async fn note_hidden_groups(&self, catalog: &mut Catalog) -> Result<(), SourceError> {
        if matches!(self.acls_named(Some(UNUSED_NAME)).await?, Acls::Denied) {
            let sentence = "The source hides the groups that the mirror's user may not describe, because that user lacks the \
                            describe permission on the cluster. `highwater mirror verify` as a user who sees all names them.";
            catalog.findings.push(Finding::new(Verdict::Note, sentence));
        }
        Ok(())
    }

    /// Determines the effective value of `allow.everyone.if.no.acl.found` in this cluster, from the broker's
    /// setting or else by probing a resource that has no ACL.
    pub async fn default_access(&self) -> Result<DefaultAccess, SourceError> {
        let acls = match self.acls().await? {
            Acls::NoAuthorizer => return Ok(DefaultAccess::NoAuthorizer),
            Acls::Read(acls, _) => Some(acls),
            Acls::Denied => None,
        };
        let has_no_acl = |kind| {
            let covers = |acl: &Acl| acl.resource_type == kind && acl.covers_name(UNUSED_NAME);
            acls.as_ref().is_some_and(|acls| !acls.iter().any(covers))
        };
        let probed = self.metadata(Some(&[UNUSED_NAME.to_owned()]), false).await?;
        // Many clusters have a wildcard ACL for topics, but few have one for transactional ids.
        let gets_in = if has_no_acl(ResourceType::Topic) {
            Some(probed.topics.iter().all(|topic| topic.error_code != ErrorCode::TopicAuthorizationFailed))
        } else if has_no_acl(ResourceType::TransactionalId) {
            self.may_describe_transaction(UNUSED_NAME).await
        } else {
            None
        };
        Ok(match self.broker_setting(ALLOW_EVERYONE).await {
            Some(value) if value.trim().eq_ignore_ascii_case("true") => DefaultAccess::Open,
            Some(_) => DefaultAccess::Closed,
            None if gets_in.is_none() => DefaultAccess::Unknown,
            None if gets_in == Some(true) => DefaultAccess::OpenOrSuperUser,
            None => DefaultAccess::Closed,
        })
    }

    /// Returns whether the client's user may describe the transactional id `id`. Any broker will do, because it
    /// checks the permission before it looks up the coordinator. Returns `None` if the request fails, as it
    /// does before Kafka 3.0 (KIP-664).
    async fn may_describe_transaction(&self, id: &str) -> Option<bool> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let answer = self.send(&request).await.ok()?;
        Some(answer.transaction_states.first()?.error_code != ErrorCode::TransactionalIdAuthorizationFailed)
    }

    /// Creates ACLs at the source that deny all principals writes to `topics`. Super users can still write.
    pub async fn fence(&self, topics: &[String]) -> Result<(), SourceError> {
        let failed = |why: &str| format!("Writes at the source cannot be denied: {why}");
        // If the source has no authorizer or the user may not describe ACLs, skip this check: CreateAcls then
        // fails with the reason.
        if let Acls::Read(acls, _) = self.acls().await? {
            // A topic without an ACL cannot be fenced. If it is open to everybody, its first ACL would lock out
            // its consumers and the mirror. Otherwise only super users write to it, and no ACL stops them.
            if let Some(topic) = topics.iter().find(|topic| !acls.iter().any(|acl| covers_topic(acl, topic)))
            {
                return Err(SourceError::Unusable(failed(&format!(
                    "{topic} has no ACL there. With {ALLOW_EVERYONE}, its first one would lock out its consumers and the \
                     mirror. Allow them to read it first, or stop the producers and leave --fence out."
                ))));
            }
        }
        let request =
            CreateAclsRequest { creations: topics.iter().map(|topic| fence(topic).creation()).collect() };
        let answer = self.send(&request).await.map_err(|error| self.explain(&error))?;
        let Some(result) = answer.results.into_iter().find(|result| result.error_code.is_error()) else {
            return Ok(());
        };
        Err(match result.error_code {
            ErrorCode::SecurityDisabled => SourceError::Unusable(failed("the source has no authorizer")),
            ErrorCode::ClusterAuthorizationFailed => {
                SourceError::Denied(failed("the mirror's user lacks the alter permission on that cluster"))
            }
            code => super::explain(
                "Writes at the source cannot be denied",
                &ClientError::Kafka(code, result.error_message),
            ),
        })
    }
}

fn covers_topic(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic && acl.covers_name(topic)
}
