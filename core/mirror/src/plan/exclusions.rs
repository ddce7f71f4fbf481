//! The `--exclude-acls` patterns of a source's other mirrors, which withhold grants from every mirror of that source.
//!
//! The exclusion of an existing mirror ends with that mirror's `--end-exclusion`. The exclusion of a deleted mirror is
//! part of the source's history, and ends with `mirror forget`.

use super::acl_stages::compile_exclusion;
use super::history::{check_source_is_known, source_record};
use super::{MirrorPlanResult, format_name_list};
use crate::catalog::SourceCatalog;
use crate::selection::matches_user;
use highwater_core::metadata::{CopiedRule, MetadataImage, SourceRecord};
use highwater_core::security::{Acl, Permission};
use highwater_core::text::shell_quote;

/// Plans `mirror forget --acl-exclusions`, which ends the exclusions of the source's deleted mirrors.
pub fn forget_acl_exclusions(image: &MetadataImage, cluster_id: &str) -> MirrorPlanResult {
    check_source_is_known(image, cluster_id)?;
    let patterns = Vec::from_iter(image.mirrors().history().acl_exclusions(cluster_id));
    let note = if patterns.is_empty() {
        "No deleted mirror of this source has excluded any ACL.".to_owned()
    } else {
        format!(
            "A mirror may then copy the grants that match {}. To keep some of them out, first give them to its \
             --exclude-acls.",
            format_name_list(&patterns)
        )
    };
    let removal = |pattern: &&str| {
        let rule = CopiedRule::ExcludedAcls((*pattern).to_owned());
        source_record(SourceRecord::Rule(cluster_id.to_owned(), rule, false))
    };
    Ok((patterns.iter().map(removal).collect(), vec![note]))
}

/// Describes the exclusions of other mirrors that still withhold grants after the mirror `name` has ended its exclusion
/// of the pattern `ended`. Returns one line for each exclusion, with the command that ends it.
pub fn remaining_exclusions(
    image: &MetadataImage,
    name: &str,
    catalog: &SourceCatalog,
    ended: &str,
) -> Vec<String> {
    let Some(ended) = compile_exclusion(ended) else { return Vec::new() };
    let mirrors = image.mirrors();
    let cluster_id = &catalog.cluster_id;
    let is_missing_grant =
        |acl: &&Acl| acl.permission == Permission::Allow && !image.security().acls.contains(acl);
    let missing = Vec::from_iter(catalog.acls.iter().flat_map(|acls| acls.iter()).filter(is_missing_grant));
    let withheld_by = |pattern: &str| {
        let exclusion = compile_exclusion(pattern)?;
        // A grant that one pattern matches by its user, and the other by its resource, has two unrelated exclusions.
        let has_both_exclusions = |acl: &&&Acl| {
            (matches_user(&ended, acl) && matches_user(&exclusion, acl))
                || (ended.matches(&acl.name) && exclusion.matches(&acl.name))
        };
        let grants = Vec::from_iter(missing.iter().filter(has_both_exclusions).map(ToString::to_string));
        (!grants.is_empty()).then(|| format_name_list(&grants))
    };
    let mut lines = Vec::new();
    for pattern in mirrors.history().acl_exclusions(cluster_id) {
        lines.extend(withheld_by(pattern).map(|grants| {
            format!("A deleted mirror has excluded {grants}. {} ends that.", forget_command(cluster_id))
        }));
    }
    for (other, _) in mirrors.iter().filter(|(other, it)| *other != name && it.cluster_id == *cluster_id) {
        let pattern = &mirrors.options(other).excluded_acls;
        lines.extend(withheld_by(pattern).map(|grants| {
            format!(
                "The mirror {other} excludes {grants}. `highwater mirror create {other} --end-exclusion {}` ends all \
                 of its exclusions of ACLs.",
                shell_quote(pattern)
            )
        }));
    }
    lines
}

/// Returns the quoted command that ends the exclusions of the source's deleted mirrors.
pub(super) fn forget_command(cluster_id: &str) -> String {
    format!("`highwater mirror forget {cluster_id} --acl-exclusions --execute`")
}
