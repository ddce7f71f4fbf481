//! Lists the local changes to ACLs for a failover that cannot compare the clusters. The last comparison may predate
//! such a change, or may have been lost in a restart, but the metadata shows which ACLs came from the source.

use super::acls::is_fence;
use super::format_name_list;
use super::history::recorded_acls;
use highwater_core::metadata::MetadataImage;
use highwater_core::security::Permission;

/// Describes the ACLs that were added in the target, and the copied denials that were deleted there.
pub fn local_acl_notes(image: &MetadataImage, name: &str) -> Vec<String> {
    let mirrors = image.mirrors();
    let Some(mirror) = mirrors.get(name).filter(|it| it.should_copy_rules) else { return Vec::new() };
    let of_source = recorded_acls(image, name, &mirror.cluster_id);
    let acls = &image.security().acls;
    let added = Vec::from_iter(acls.iter().filter(|acl| !of_source.contains(acl)).map(ToString::to_string));
    let lifted = of_source
        .iter()
        .filter(|acl| acl.permission == Permission::Deny && !is_fence(acl) && !acls.contains(acl));
    let lifted = Vec::from_iter(lifted.map(ToString::to_string));
    let kinds = [
        ("These ACLs were not copied from the source, so a rehearsal may have left them", added),
        ("These copied Deny ACLs were deleted here, perhaps in a rehearsal", lifted),
    ];
    let occurring = kinds.into_iter().filter(|(_, acls)| !acls.is_empty());
    occurring.map(|(summary, acls)| format!("{summary}: {}.", format_name_list(&acls))).collect()
}
