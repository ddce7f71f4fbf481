//! Summarizes a user's ACLs, so that the web UI offers only permitted actions. The brokers still authorize each
//! request.

use super::viewer::Viewer;
use highwater_core::coordinator::schemas::Subject;
use highwater_core::metadata::MetadataImage;
use highwater_core::security::Operation::{
    self, Alter, AlterConfigs, Create, Delete, DescribeConfigs, Read, Write,
};
use highwater_core::security::{Resource, ResourceType};
use highwater_core::sorted::SortedMap;

/// Whether each action is allowed.
pub(super) type AllowedActions = SortedMap<&'static str, bool>;

pub(super) fn on_cluster(viewer: &Viewer, image: &MetadataImage) -> AllowedActions {
    // Topic names cannot contain a space, so this name represents those that no specific rule matches.
    const UNMATCHED_NAME: &str = " ";
    let can_create = |name: &str| viewer.allows(Create, Resource::topic(name));
    let mut rules = image.security().acls.iter().filter(|acl| {
        acl.resource_type == ResourceType::Topic && matches!(acl.operation, Create | Operation::All)
    });
    let can_create_any = viewer.allows(Create, Resource::CLUSTER)
        || can_create(UNMATCHED_NAME)
        || rules.any(|acl| can_create(&acl.name) || can_create(&format!("{}{UNMATCHED_NAME}", acl.name)));
    AllowedActions::from_iter([
        ("create_topic", can_create_any),
        ("see_cluster", viewer.can_describe_cluster()),
    ])
}

pub(super) fn on_topic(viewer: &Viewer, topic: &str) -> AllowedActions {
    let actions = [
        ("read", Read),
        ("write", Write),
        ("delete", Delete),
        ("alter", Alter),
        ("describe_configs", DescribeConfigs),
        ("alter_configs", AlterConfigs),
    ];
    let mut allowed_actions = on_resource(viewer, Resource::topic(topic), &actions);
    // The delete permission on the cluster allows deleting a topic, but not emptying it.
    allowed_actions.insert(
        "delete_topic",
        viewer.allows(Delete, Resource::topic(topic)) || viewer.allows(Delete, Resource::CLUSTER),
    );
    allowed_actions
}

pub(super) fn on_group(viewer: &Viewer, group: &str) -> AllowedActions {
    on_resource(viewer, Resource::group(group), &[("reset", Read), ("delete", Delete)])
}

pub(super) fn on_subject(viewer: &Viewer, subject: &str) -> AllowedActions {
    let subject = Subject::parse(subject);
    let resource = if subject.is_context() { Resource::CLUSTER } else { Resource::topic(subject.topic()) };
    on_resource(viewer, resource, &[("register", Write), ("set_level", AlterConfigs)])
}

fn on_resource(
    viewer: &Viewer,
    resource: Resource<'_>,
    actions: &[(&'static str, Operation)],
) -> AllowedActions {
    actions.iter().map(|(action, operation)| (*action, viewer.allows(*operation, resource))).collect()
}
