//! Remembers the grants that an operator revokes, and that no mirror would notice.
//!
//! A running mirror notices the deletion of a grant that the source has too. It does not know the grants that an operator has
//! set between two stages, and without a mirror no grant is watched. The next stage or attempt could then not tell revoked
//! access from a new grant of the source, and would copy it.

use crate::metadata::{CopiedRule, MetadataImage, MirrorRecord, Record, SourceRecord};
use crate::security::{Acl, Permission};
use crate::sorted::SortedSet;

/// The number of revoked grants, of all sources together, beyond which no more are added here. A cluster keeps
/// the history long after its migration, and its applications may create and delete ACLs constantly.
const REVOKED_GRANTS_MAX: usize = 1000;

/// Plans to add the grants among the `deleted` ACLs to the history of each source whose ACLs no mirror is copying, or
/// from which topics have migrated.
pub(super) fn record_revoked_grants(image: &MetadataImage, deleted: &SortedSet<Acl>) -> Vec<Record> {
    let mirrors = image.mirrors();
    let history = mirrors.history();
    let mut recorded_count = 0;
    let mut entries = Vec::new();
    let mirrored_ids = mirrors.iter().map(|(_, mirror)| mirror.cluster_id.as_str());
    for cluster_id in SortedSet::from_iter(history.cluster_ids().into_iter().chain(mirrored_ids)) {
        let of_source = || mirrors.iter().filter(|(_, mirror)| mirror.cluster_id == cluster_id);
        let mut known = SortedSet::new();
        for rule in
            history.rules_of(cluster_id).chain(of_source().flat_map(|(name, _)| mirrors.rules_of(name)))
        {
            if let CopiedRule::Acl(acl) | CopiedRule::ReleasedAcl(acl) | CopiedRule::RevokedGrant(acl) = rule
            {
                known.insert(acl);
            }
            recorded_count += usize::from(matches!(rule, CopiedRule::RevokedGrant(_)));
        }
        let is_copying_acls = of_source().any(|(_, mirror)| mirror.should_copy_rules && !mirror.is_paused);
        let may_be_between_stages =
            mirrors.has_migrated_from(cluster_id) && !of_source().any(|(name, _)| mirrors.is_standby(name));
        if is_copying_acls && !may_be_between_stages {
            continue;
        }
        let grants = deleted.iter().filter(|acl| acl.permission == Permission::Allow && !known.contains(acl));
        entries.extend(grants.take(REVOKED_GRANTS_MAX).map(|grant| (cluster_id, grant)));
    }
    entries.truncate(REVOKED_GRANTS_MAX.saturating_sub(recorded_count));
    let to_record = |(cluster_id, grant): (&str, &Acl)| {
        let entry = SourceRecord::Rule(cluster_id.to_owned(), CopiedRule::RevokedGrant(grant.clone()), true);
        Record::Mirror(MirrorRecord::Source(Box::new(entry)))
    };
    entries.into_iter().map(to_record).collect()
}
