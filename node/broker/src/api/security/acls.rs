//! Handles DescribeAcls (29), CreateAcls (30) and DeleteAcls (31).

use crate::api::RequestCall;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_core::metadata::Record;
use highwater_core::security::{AclFilter, SecurityRecord};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AclDescription, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResource,
    DescribeAclsResponse,
};

fn reject_without_authorizer(call: RequestCall<'_>) {
    let reason = format!(
        "ACLs are off on node {}, so everybody may do everything. authorizer.class.name=StandardAuthorizer turns them on.",
        call.broker.id()
    );
    call.reject(ErrorCode::SecurityDisabled, reason);
}

/// Serves DescribeAcls: responds with the ACLs that match the request's filter, grouped by resource.
pub(in crate::api) fn describe(call: RequestCall<'_>, request: DescribeAclsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Describe) else { return };
    let filter = match AclFilter::from_describe_request(request) {
        _ if !call.broker.has_acls() => return reject_without_authorizer(call),
        Ok(filter) => filter,
        Err(error) => return call.reject(ErrorCode::InvalidRequest, error.to_string()),
    };
    let image = cluster.metadata().image();
    let matching =
        Vec::from_iter(image.security().acls.candidates(&filter).filter(|acl| filter.matches(acl)));
    let by_resource = matching
        .chunk_by(|a, b| (a.resource_type, a.pattern, &a.name) == (b.resource_type, b.pattern, &b.name));
    let resources = by_resource.map(|acls| DescribeAclsResource {
        resource_type: acls[0].resource_type as i8,
        resource_name: acls[0].name.clone(),
        pattern_type: acls[0].pattern as i8,
        acls: Vec::from_iter(acls.iter().map(|acl| AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        })),
    });
    call.responder.send(&DescribeAclsResponse { resources: resources.collect(), ..Default::default() });
}

/// Serves CreateAcls: has the controller add the ACLs to the metadata, and logs a warning for each new ACL that
/// will probably never apply.
pub(in crate::api) fn create(call: RequestCall<'_>, request: CreateAclsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    if !call.broker.has_acls() {
        return reject_without_authorizer(call);
    }
    cluster.metadata().plan(call.responder, |controller, _| {
        let plan = controller.plan_create_acls(request);
        for record in &plan.records {
            if let Record::Security(SecurityRecord::Acl(acl, _)) = record
                && let Some(warning) = acl.warning()
            {
                tracing::warn!("a new rule will probably never apply: {acl}; {warning}");
            }
        }
        plan
    });
}

/// Serves DeleteAcls: has the controller remove the ACLs that match the request's filters.
pub(in crate::api) fn delete(call: RequestCall<'_>, request: DeleteAclsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    if !call.broker.has_acls() {
        return reject_without_authorizer(call);
    }
    cluster.metadata().plan(call.responder, |controller, _| controller.plan_delete_acls(request));
}
