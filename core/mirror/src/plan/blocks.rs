//! Remembers how the source has blocked clients during a migration, beyond the deletion of a copy.
//!
//! A *block* is a denial, or the revocation of a grant. The mirror withholds a block while clients in the target may
//! need the access. A new copy starts with the source's ACLs, including the block, so that it is never less
//! protected than the original. Only the operator knows whether the block is policy, so `promote` needs a decision.

use super::acls::{grants_of_user, is_fence, is_write_denial, is_write_grant};
use super::consumers::MigratedConsumers;
use super::follow::{RECORDS_MAX, SyncDraft};
use super::source_record;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::{TargetTopics, TopicOrigin};
use highwater_core::metadata::{CopiedRule, MetadataImage, SourceRecord};
use highwater_core::security::{Acl, Authorizer, Operation, Permission, ResourceType};
use highwater_core::sorted::SortedSet;

/// Whether the presence or absence of `acl` in a cluster blocks a client. No mirror copies a fence.
fn is_block(acl: &Acl, is_present: bool) -> bool {
    is_present == (acl.permission == Permission::Deny) && !is_fence(acl)
}

fn affects_producers(acl: &Acl) -> bool {
    is_write_denial(acl)
        || (is_write_grant(acl)
            && matches!(acl.resource_type, ResourceType::Topic | ResourceType::TransactionalId))
}

/// Returns those of `acls` that can replace a revoked `grant` on the resources that they cover.
fn replacements<'a>(grant: &Acl, acls: impl IntoIterator<Item = &'a Acl>) -> Vec<&'a Acl> {
    let operation = match grant.operation {
        Operation::All if affects_producers(grant) => Operation::Write,
        Operation::All => Operation::Read,
        other => other,
    };
    grants_of_user(grant, operation, acls)
}

/// Whether `part` is `acl`, perhaps narrowed to one topic.
fn is_part_of(part: &Acl, acl: &Acl) -> bool {
    acl.covers_name(&part.name)
        && *acl == Acl { pattern: acl.pattern, name: acl.name.clone(), ..part.clone() }
}

/// Describes the blocks that the history records as withheld, for a controller that has never read the source.
pub fn withheld_block_notes(image: &MetadataImage, cluster_id: &str) -> Vec<String> {
    let note = |rule: &CopiedRule| {
        let CopiedRule::WithheldBlock(acl) = rule else { return None };
        let (change, command) =
            if acl.permission == Permission::Deny { ("added", "deny") } else { ("removed", "remove") };
        let is_applied = image.security().acls.contains(acl) == (acl.permission == Permission::Deny);
        (!is_applied).then(|| {
            format!("Only the source has {change} this ACL: {acl}. `highwater acl {command}` does so here.")
        })
    };
    image.mirrors().history().rules_of(cluster_id).filter_map(note).collect()
}

impl SyncDraft<'_> {
    /// Plans the history's entries for blocks. The records must precede those for `changes`, the ACLs that the mirror
    /// is about to create (`true`) or remove (`false`).
    pub(super) fn track_blocks(
        &mut self,
        changes: &[(Acl, bool)],
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
        consumers: &MigratedConsumers,
    ) {
        let image = self.image().clone();
        if !image.supports_redundancy() || self.mirror.is_paused {
            return;
        }
        let cluster_id = &self.mirror.cluster_id;
        let changing = SortedSet::from_iter(changes.iter().map(|(acl, _)| acl));
        let is_applied = |acl: &Acl| is_block(acl, image.security().acls.contains(acl));
        let is_only_at_source = |acl: &Acl| {
            is_block(acl, source_acls.contains(acl) || excluded.contains(acl)) && !is_applied(acl)
        };
        let is_withheld_fence = |acl: &Acl| {
            is_fence(acl)
                && (source_acls.contains(acl) || excluded.contains(acl))
                && !image.security().acls.contains(acl)
        };
        let was_withheld = |acl: &Acl| {
            self.inherited_rules
                .iter()
                .any(|rule| matches!(rule, CopiedRule::WithheldBlock(it) if is_part_of(acl, it)))
        };
        let is_restored_denial = |acl: &Acl| {
            let mut rules =
                image.mirrors().rules_of(self.name).chain(image.mirrors().history().rules_of(cluster_id));
            acl.permission == Permission::Deny
                && rules.any(|rule| matches!(rule, CopiedRule::Acl(it) if it == acl))
        };
        // The source may have blocked the producers of a promoted topic while no mirror existed.
        let was_promoted = |acl: &Acl| {
            affects_producers(acl) && topics.affects_repeated_copy(acl) && !is_restored_denial(acl)
        };
        let was_consumed = |acl: &Acl| consumers.is_any_affected_by(acl) && !is_restored_denial(acl);
        let is_still_granted = |acl: &Acl| {
            acl.permission == Permission::Allow
                && replacements(acl, source_acls.iter().chain(excluded))
                    .iter()
                    .any(|it| it.covers_name(&acl.name))
        };
        let may_move_client = |acl: &Acl| {
            !topics.is_declared_standby() && (was_withheld(acl) || was_promoted(acl) || was_consumed(acl))
        };
        let applied = changes
            .iter()
            .filter(|(acl, is_present)| is_block(acl, *is_present) && !is_applied(acl))
            .filter(|(acl, _)| may_move_client(acl) && !is_still_granted(acl))
            .map(|(acl, _)| CopiedRule::AppliedBlock(acl.clone()));
        let copied = image.security().acls.iter().filter(|acl| self.was_copied(acl));
        let withheld = source_acls
            .iter()
            .chain(excluded)
            .chain(copied)
            .filter(|acl| is_only_at_source(acl) && !changing.contains(acl))
            .filter(|acl| acl.permission == Permission::Allow || !self.was_deleted_here(acl))
            .map(|acl| CopiedRule::WithheldBlock(acl.clone()));
        // A failover asks for no decision about a fence, and must report it even after a restart.
        let is_standby = image.mirrors().is_standby(self.name);
        let fences =
            source_acls.iter().filter(|acl| is_standby && is_withheld_fence(acl) && !changing.contains(acl));
        let fences = fences.cloned().map(CopiedRule::WithheldBlock);
        let added = applied.chain(withheld).chain(fences).filter(|rule| !self.inherited_rules.contains(rule));
        // All mirrors of the source share the entries, so one mirror's exclusions must not end any.
        let ended = self.inherited_rules.iter().filter(|rule| match rule {
            CopiedRule::WithheldBlock(acl) => !is_only_at_source(acl) && !is_withheld_fence(acl),
            // The entry shows that the operator deleted the denial, or added the grant, in order to undo the block.
            CopiedRule::AppliedBlock(acl) if is_only_at_source(acl) => false,
            CopiedRule::AppliedBlock(acl) => !is_applied(acl) && !changing.contains(&acl),
            _ => false,
        });
        let entries = added.map(|rule| (rule, true)).chain(ended.map(|rule| (rule.clone(), false)));
        let record =
            |(rule, is_present)| source_record(SourceRecord::Rule(cluster_id.clone(), rule, is_present));
        let records = Vec::from_iter(entries.take(RECORDS_MAX).map(record));
        self.records.extend(records);
    }

    /// Asks for a decision about each applied block that would lock a client out of a copy.
    pub(super) fn report_applied_blocks(&mut self, topics: &TargetTopics) {
        if topics.is_declared_standby() || Authorizer::from_config(self.context.static_config).is_none() {
            return;
        }
        let image = self.image().clone();
        let acls = &image.security().acls;
        for rule in &self.inherited_rules {
            let CopiedRule::AppliedBlock(acl) = rule else { continue };
            let mut blocked = topics.affected_by(acl, TopicOrigin::Copied);
            let (change, command) = if acl.permission == Permission::Deny {
                ("denies", "remove")
            } else {
                let grants = replacements(acl, acls.iter());
                blocked.retain(|topic| {
                    let name =
                        if acl.resource_type == ResourceType::Topic { *topic } else { acl.name.as_str() };
                    !grants.iter().any(|grant| grant.covers_name(name))
                });
                ("no longer grants", "allow")
            };
            if blocked.is_empty() || !is_block(acl, acls.contains(acl)) {
                continue;
            }
            let client = if affects_producers(acl) { "producer" } else { "client" };
            let sentence = format!(
                "The source {change} this access, and that now blocks the {client} here, \
                 too: {acl}. Keep the block if it is the source's policy. `highwater acl {command}` ends it, if its only \
                 purpose was to move the {client}."
            );
            let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
            self.findings.push(finding.with_topics(blocked).needing(Decision::Acls));
        }
    }
}
