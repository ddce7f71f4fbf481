//! The administrators who grant and revoke the permissions of the HTTP clients.

use super::client::Identity;
use super::model::HttpModel;
use super::{GUEST, READER, RIDER, WRITER};
use crate::whole::client::{RequestTarget, SimClient, SimWorld};
use highwater_core::security::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};
use highwater_protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

const RESOURCE_TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];

/// Allows every user everything on topics and groups. Only its token therefore restricts [`RIDER`].
pub(super) async fn grant_all(client: &mut SimClient) {
    let acls = [WRITER, READER, RIDER, GUEST].map(|user| RESOURCE_TYPES.map(|kind| allow_all(user, kind)));
    create(client, acls.as_flattened()).await;
}

/// Revokes a random permission for a short time, again and again until the faults end.
pub(super) async fn revoke_repeatedly(mut client: SimClient) {
    loop {
        client.sleep_between(200, 1500).await;
        if client.world.have_faults_ended() {
            return;
        }
        let acl =
            allow_all(*client.rng.pick(&[WRITER, READER, READER, RIDER]), *client.rng.pick(&RESOURCE_TYPES));
        client.record(format_args!("revokes {acl}"));
        let request = DeleteAclsRequest { filters: vec![AclFilter::delete_exactly(&acl)] };
        client.send(RequestTarget::Controller, &request).await;
        client.sleep_between(20, 1500).await;
        create(&mut client, &[acl]).await;
    }
}

/// Denies [`GUEST`] all topics within `delay_ms_max`, and notifies the model once all nodes have the ACL. Nobody
/// deletes that ACL, so no late request can restore the permission.
pub(super) async fn ban_guest(mut client: SimClient, model: Arc<Mutex<HttpModel>>, delay_ms_max: u64) {
    client.sleep_between(0, delay_ms_max).await;
    let denial = Acl { permission: Permission::Deny, ..allow_all(GUEST, ResourceType::Topic) };
    create(&mut client, std::slice::from_ref(&denial)).await;
    while !is_applied_everywhere(&client.world, &denial) {
        client.back_off().await;
    }
    client.world.record_key_event("all running nodes deny the guest");
    model.lock().ban_guest();
}

/// Ignores nodes that are down, because they must not serve HTTP clients before they have current metadata.
fn is_applied_everywhere(world: &SimWorld, acl: &Acl) -> bool {
    let nodes = Vec::from_iter(world.history().nodes.values().filter_map(Weak::upgrade));
    nodes.iter().all(|node| node.image().security().acls.iter().any(|applied| applied == acl))
}

/// Retries until the controller has acknowledged all of `acls`.
async fn create(client: &mut SimClient, acls: &[Acl]) {
    let request = CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() };
    loop {
        let response = client.send(RequestTarget::Controller, &request).await;
        if response.is_some_and(|response| response.results.iter().all(|it| !it.error_code.is_error())) {
            return;
        }
        client.back_off().await;
    }
}

fn allow_all(identity: Identity, resource_type: ResourceType) -> Acl {
    Acl {
        resource_type,
        pattern: PatternType::Literal,
        name: "*".to_owned(),
        principal: format!("User:{}", identity.user),
        host: "*".to_owned(),
        operation: Operation::All,
        permission: Permission::Allow,
    }
}
