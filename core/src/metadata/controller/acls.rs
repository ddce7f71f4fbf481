//! Plans the changes for CreateAcls and DeleteAcls requests.

use super::revocations::record_revoked_grants;
use super::{ApiError, Controller, Plan};
use crate::metadata::features::{FORMAT_FEATURE, FORMAT_SECURITY};
use crate::metadata::records::Record;
use crate::security::{Acl, AclFilter, SecurityRecord};
use crate::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilterResult, DeleteAclsMatchingAcl,
    DeleteAclsRequest, DeleteAclsResponse,
};

/// The maximum number of ACLs that the filters of one DeleteAcls request may match.
const DELETED_ACLS_MAX: usize = 10_000;
/// The number of filter-to-ACL comparisons after which the remaining filters of a DeleteAcls request are
/// rejected. The search blocks the controller, and a filter without a resource name is compared with every ACL.
const COMPARISONS_MAX: usize = 5_000_000;

impl Controller {
    /// Rejects changes to ACLs, credentials and delegation tokens while the level of the
    /// `highwater.metadata.version` feature is too low for them. A node of an older release could not read
    /// their records.
    pub(super) fn check_security_supported(&self) -> Result<(), ApiError> {
        if self.latest.feature_level(FORMAT_FEATURE) >= FORMAT_SECURITY {
            return Ok(());
        }
        let message = format!(
            "Users and ACLs need level {FORMAT_SECURITY} of {FORMAT_FEATURE}. Run `highwater cluster \
             features upgrade` once all nodes have this release."
        );
        Err(ApiError::new(ErrorCode::UnsupportedVersion, message))
    }

    /// Plans the ACLs of a CreateAcls request. Creating an ACL that already exists succeeds without a record.
    pub fn plan_create_acls(&self, request: CreateAclsRequest) -> Plan<CreateAclsResponse> {
        let mut created = SortedSet::new();
        let results = Vec::from_iter(request.creations.into_iter().map(|creation| {
            let acl = Acl::from_creation(creation)
                .map_err(|error| ApiError::new(ErrorCode::InvalidRequest, error.to_string()));
            match self.check_security_supported().and(acl).map(|acl| created.insert(acl)) {
                Ok(_) => AclCreationResult::default(),
                Err(rejection) => {
                    AclCreationResult { error_code: rejection.code, error_message: Some(rejection.message) }
                }
            }
        }));
        created.retain(|acl| !self.latest.security().acls.contains(acl));
        let records =
            created.into_iter().map(|acl| Record::Security(SecurityRecord::Acl(acl, true))).collect();
        Plan { records, response: CreateAclsResponse { results, ..Default::default() } }
    }

    /// Plans the removal of the ACLs that match the filters of a DeleteAcls request.
    pub fn plan_delete_acls(&self, request: DeleteAclsRequest) -> Plan<DeleteAclsResponse> {
        let acls = &self.latest.security().acls;
        let mut deleted = SortedSet::new();
        let mut remaining = DELETED_ACLS_MAX;
        let mut comparisons = 0;
        let mut delete = |filter| {
            let filter = AclFilter::from_delete_filter(filter).map_err(|error| error.to_string())?;
            if comparisons >= COMPARISONS_MAX {
                return Err(
                    "The filters before this one have searched too many rules. Send it again in another \
                            request, or name the resources."
                        .to_owned(),
                );
            }
            let mut matched = Vec::new();
            for acl in acls.candidates(&filter) {
                comparisons += 1;
                if filter.matches(acl) {
                    matched.push(acl);
                }
            }
            remaining = remaining.checked_sub(matched.len()).ok_or_else(|| {
                format!("One request may delete at most {DELETED_ACLS_MAX} rules. Use narrower filters.")
            })?;
            deleted.extend(matched.iter().copied().cloned());
            Ok(matched.into_iter().map(to_matching_acl).collect())
        };
        let filter_results = Vec::from_iter(request.filters.into_iter().map(|filter| match delete(filter) {
            Ok(matching_acls) => DeleteAclsFilterResult { matching_acls, ..Default::default() },
            Err(reason) => DeleteAclsFilterResult {
                error_code: ErrorCode::InvalidRequest,
                error_message: Some(reason),
                ..Default::default()
            },
        }));
        let mut records = record_revoked_grants(&self.latest, &deleted);
        records.extend(deleted.into_iter().map(|acl| Record::Security(SecurityRecord::Acl(acl, false))));
        Plan { records, response: DeleteAclsResponse { filter_results, ..Default::default() } }
    }
}

fn to_matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type as i8,
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern as i8,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
        ..Default::default()
    }
}
