//! The queries with which a topic restore compares its plan with the running cluster.

use crate::whole::client::{RequestTarget, SimClient};
use crate::whole::workload::admin;
use crate::whole::workload::reading::{EARLIEST, LATEST, list_offset};
use highwater_core::ids::Offset;
use highwater_core::security::{Acl, AclFilter, ResourceType};
use highwater_protocol::messages::AclCreation;
use highwater_tier::restore::command::PartitionRange;

/// Returns the ACLs that apply to the topic `name`, or `None` if the cluster does not provide them.
pub(super) async fn topic_acls(client: &mut SimClient, name: &str) -> Option<Vec<Acl>> {
    let response = client.send(RequestTarget::Controller, &AclFilter::describe_all()).await?;
    client.check_success(response.error_code)?;
    let mut acls = Vec::new();
    for resource in response.resources {
        for entry in resource.acls {
            let creation = AclCreation {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                resource_pattern_type: resource.pattern_type,
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation,
                permission_type: entry.permission_type,
            };
            acls.push(Acl::from_creation(creation).expect("the cluster describes valid ACLs"));
        }
    }
    acls.retain(|acl| acl.resource_type == ResourceType::Topic && acl.covers_name(name));
    Some(acls)
}

/// Returns the offsets of each partition of the topic `name`, which must have no open transaction.
pub(super) async fn log_ranges(client: &mut SimClient, name: &str) -> Option<Vec<PartitionRange>> {
    let topic = admin::find_topic(client, name).await?;
    let mut ranges = Vec::new();
    for partition in 0..topic.partitions {
        let start = list_offset(client, &topic, partition, EARLIEST).await?.offset;
        let end = list_offset(client, &topic, partition, LATEST).await?.offset;
        ranges.push(PartitionRange { index: ranges.len(), offsets: Offset(start)..Offset(end) });
    }
    Some(ranges)
}
