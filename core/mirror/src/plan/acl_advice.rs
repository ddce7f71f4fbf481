//! Advises operators on removing an ACL that a mirror keeps. Operators follow such advice, so it names what a removal
//! would open or block.

use super::format_name_list;
use crate::ownership::{TargetTopics, TopicOrigin};
use highwater_core::security::{Acl, Permission};

/// Returns the sentence that ends a finding about `acl`, which stays in the target.
pub(super) fn removal_advice(acl: &Acl, topics: &TargetTopics) -> String {
    if acl.permission == Permission::Deny {
        return "It restricts its user's grants, so keep it unless that user should get the access. `highwater acl \
                remove` lifts the restriction."
            .to_owned();
    }
    let promoted = topics.affected_by(acl, TopicOrigin::Promoted);
    if promoted.is_empty() || !topics.is_used_after_migration(acl) {
        return "`highwater acl remove` ends it.".to_owned();
    }
    format!("If no client of {} needs it, `highwater acl remove` ends it.", format_name_list(&promoted))
}
