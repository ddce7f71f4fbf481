//! Handles DescribeAcls (29), CreateAcls (30) and DeleteAcls (31).

use crate::api::Call;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_core::metadata::Record;
use highwater_core::security::{AclFilter, SecurityRecord};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AclDescription, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResource,
    DescribeAclsResponse,
};

fn refuse_without_authorizer(call: Call<'_>) {
    let why = format!(
        "ACLs are off on node {}, so everybody may do everything. authorizer.class.name=StandardAuthorizer turns them on.",
        call.broker.id()
    );
    call.refuse(ErrorCode::SecurityDisabled, why);
}

/// Serves DescribeAcls.
pub(in crate::api) fn describe(call: Call<'_>, request: DescribeAclsRequest) {
    let Some((call, cluster)) = call.cluster(Describe) else { return };
    let filter = match AclFilter::of_question(request) {
        _ if !call.broker.has_acls() => return refuse_without_authorizer(call),
        Ok(filter) => filter,
        Err(why) => return call.refuse(ErrorCode::InvalidRequest, why),
    };
    let image = cluster.metadata().image();
    let found = Vec::from_iter(image.security().acls.candidates(&filter).filter(|acl| filter.matches(acl)));
    let by_resource =
        found.chunk_by(|a, b| (a.resource_type, a.pattern, &a.name) == (b.resource_type, b.pattern, &b.name));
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

/// Serves CreateAcls.
pub(in crate::api) fn create(call: Call<'_>, request: CreateAclsRequest) {
    let Some((call, cluster)) = call.cluster(Alter) else { return };
    if !call.broker.has_acls() {
        return refuse_without_authorizer(call);
    }
    cluster.metadata().plan(call.responder, |controller, _| {
        let plan = controller.plan_create_acls(request);
        for record in &plan.records {
            if let Record::Security(SecurityRecord::Acl(acl, _)) = record
                && let Some(doubt) = acl.doubt()
            {
                tracing::warn!("a new rule will probably never apply: {acl}; {doubt}");
            }
        }
        plan
    });
}

/// Serves DeleteAcls.
pub(in crate::api) fn delete(call: Call<'_>, request: DeleteAclsRequest) {
    let Some((call, cluster)) = call.cluster(Alter) else { return };
    if !call.broker.has_acls() {
        return refuse_without_authorizer(call);
    }
    cluster.metadata().plan(call.responder, |controller, _| controller.plan_delete_acls(request));
}
