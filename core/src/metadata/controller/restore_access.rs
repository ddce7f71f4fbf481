//! Decides which ACLs a restored topic receives, and finds the ways in which a restore would widen access.
//!
//! A rule for a prefix or for all topics becomes a literal rule for the restored topic, so no other topic is affected.

use super::{Controller, PlanContext};
use crate::metadata::records::Record;
use crate::metadata::restoration::{DefaultAccess, OriginalTopic, RestorePayload};
use crate::metadata::{CHECKS_ACLS, is_internal};
use crate::security::{
    Acl, Acls, Authorizer, PatternType, Permission, Resource, ResourceType, SecurityRecord,
};
use crate::share::lost_dead_letter_source;
use crate::sorted::SortedSet;
use crate::text::format_name_list;

/// The effect of a restore on access control.
#[derive(Default)]
pub(super) struct AccessPlan {
    /// The ACLs to create for a restored topic.
    pub(super) acls: Vec<Acl>,
    /// The ways in which the restored data would be less protected than the original, as sentences.
    pub(super) weaknesses: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Controller {
    /// Compares the protection that the restored data will have with that of the original.
    pub(super) fn plan_restored_access(
        &self,
        context: PlanContext<'_>,
        restoration: &RestorePayload,
    ) -> AccessPlan {
        let before = restoration.protection.default_access;
        let is_open = match self.latest.default_access() {
            DefaultAccess::Unknown => Authorizer::is_open_by_default(context.static_config),
            access => access == DefaultAccess::Allowed,
        };
        let mut plan = AccessPlan::default();
        let is_acl = |record: &Record| matches!(record, Record::Security(SecurityRecord::Acl(..)));
        let mut has_acls = restoration.records.iter().any(is_acl);
        let may_have_denied = matches!(before, DefaultAccess::Denied | DefaultAccess::Unknown);
        let mut relies_on_default = before == DefaultAccess::Denied;

        if let Some((original, topic)) = restoration.protection.topic.as_ref().zip(restoration.topics.first())
        {
            has_acls = !original.acls.is_empty() && before != DefaultAccess::Unchecked;
            let was_protected =
                has_acls || before == DefaultAccess::Denied || (may_have_denied && original.is_foreign);
            let existing = self.topic_acls(&topic.name);
            let rules = if original.is_foreign {
                original.acls.clone()
            } else if was_protected && self.latest.topic_by_id(original.id).is_none() {
                plan.reconcile(original, &self.topic_acls(&original.name), &existing)
            } else {
                self.topic_acls(&original.name)
            };
            relies_on_default = was_protected && rules.is_empty() && existing.is_empty();
            let is_protected_here = !original.is_foreign && (!rules.is_empty() || !is_open);
            if was_protected || is_protected_here {
                plan.find_wider_grants(&rules, &existing, original, &topic.name);
            }
            if before != DefaultAccess::Unchecked
                && let Some(source) = lost_dead_letter_source(&original.name, &topic.name)
            {
                plan.weaknesses.push(format!(
                    "The ACLs of {source} protect its dead letters only under a name that ends with --from.{source}. \
                     Choose such a name with --as."
                ));
            }
            plan.add_missing_rules(&rules, &existing, &topic.name);
        } else if before != DefaultAccess::Unchecked {
            plan.weaknesses.extend(self.find_wider_cluster_grants(restoration));
        }

        if let Some(broker) = self.latest.brokers_announcing(CHECKS_ACLS, false).first()
            && (has_acls || may_have_denied)
        {
            plan.weaknesses.push(format!(
                "The backup is protected by ACLs, but broker {broker} has no authorizer.class.name, so it would let everybody do anything."
            ));
        } else if is_open && relies_on_default {
            plan.weaknesses.push(
                "This cluster has allow.everyone.if.no.acl.found=true, so everybody could use restored topics that have no ACL, \
                 although they were protected before. To keep a topic protected, first repeat its grants on its original name with \
                 `highwater acl allow`.".to_owned(),
            );
        }
        plan
    }

    /// Describes this cluster's own grants that would open protected topics of a restored cluster.
    fn find_wider_cluster_grants(&self, restoration: &RestorePayload) -> Option<String> {
        let mut saved = Acls::default();
        for record in &restoration.records {
            if let Record::Security(SecurityRecord::Acl(acl, true)) = record {
                saved.set(acl, true);
            }
        }
        let mut wider = SortedSet::new();
        for topic in restoration.topics.iter().filter(|topic| !is_internal(&topic.name)) {
            let rules = Vec::from_iter(saved.for_resource(Resource::topic(&topic.name)).cloned());
            if !rules.is_empty() || restoration.protection.default_access == DefaultAccess::Denied {
                wider.extend(wider_grants(&rules, &self.topic_acls(&topic.name)));
            }
        }
        (!wider.is_empty()).then(|| {
            format!(
                "This cluster has grants that the backed-up cluster did not have, and they would apply to the restored \
                 records: {}. If that is unwanted, deny that access, or run `highwater acl remove`.",
                format_acls(&Vec::from_iter(wider))
            )
        })
    }

    fn topic_acls(&self, name: &str) -> Vec<Acl> {
        self.latest.security().acls.for_resource(Resource::topic(name)).cloned().collect()
    }
}

impl AccessPlan {
    /// Returns the rules of an `original` that is deleted or on another branch: the denials of both its saved and the
    /// `current` ACLs for its name, and the grants that both have. Any other grant may have been revoked on purpose, or be
    /// meant for a later topic. `existing` are the ACLs that already apply to the restored name.
    fn reconcile(&mut self, original: &OriginalTopic, current: &[Acl], existing: &[Acl]) -> Vec<Acl> {
        let saved = &original.acls;
        let is_kept = |acl: &Acl| {
            acl.permission == Permission::Deny || (is_implied(acl, saved) && is_implied(acl, current))
        };
        let revoked = Vec::from_iter(saved.iter().filter(|acl| !is_kept(acl)).cloned());
        if !revoked.is_empty() {
            self.notes.push(format!(
                "This cluster lacks these ACLs of the backup, so they do not return: {}. If you need one, grant it with \
                 `highwater acl allow` on the name of the restored topic.",
                format_acls(&revoked)
            ));
        }
        let newer =
            Vec::from_iter(current.iter().filter(|acl| !is_kept(acl) && !is_implied(acl, existing)).cloned());
        if !newer.is_empty() {
            self.notes.push(format!(
                "The backup lacks these current grants on {}, so the restored topic does not receive them: {}. If you need \
                 one, grant it with `highwater acl allow` on the name of the restored topic.",
                original.name,
                format_acls(&newer)
            ));
        }
        saved.iter().chain(current).filter(|acl| is_kept(acl)).cloned().collect()
    }

    /// Reports the `existing` grants for the new name that the original's `rules` neither contain nor deny.
    fn find_wider_grants(&mut self, rules: &[Acl], existing: &[Acl], original: &OriginalTopic, name: &str) {
        let wider = wider_grants(rules, existing);
        if wider.is_empty() {
            return;
        }
        if original.name == name {
            self.weaknesses.push(format!(
                "The name {name} now has grants that the backed-up topic did not have, and they would apply to the restored records: {}. \
                 If that is unwanted, choose another name with --as, deny that access, or run `highwater acl remove`.",
                format_acls(&wider)
            ));
        } else {
            self.weaknesses.push(format!(
                "These ACLs apply to {name}, but not to the original {}: {}. Choose another name with --as, deny that access, or run `highwater acl remove`.",
                original.name,
                format_acls(&wider)
            ));
        }
    }

    fn add_missing_rules(&mut self, rules: &[Acl], existing: &[Acl], name: &str) {
        for rule in rules.iter().filter(|rule| !is_implied(rule, existing)) {
            self.acls.push(Acl {
                resource_type: ResourceType::Topic,
                pattern: PatternType::Literal,
                name: name.to_owned(),
                ..rule.clone()
            });
        }
        self.acls.sort();
        self.acls.dedup();
        if !self.acls.is_empty() {
            self.notes.push(format!(
                "The topic has received the ACLs of the original: {}.",
                format_acls(&self.acls)
            ));
        }
    }
}

/// Returns the `existing` grants on a topic that its saved `rules` do not contain, and that no ACL denies.
fn wider_grants(rules: &[Acl], existing: &[Acl]) -> Vec<Acl> {
    let is_denied = |grant: &Acl| {
        rules.iter().chain(existing).any(|rule| rule.permission == Permission::Deny && rule.includes(grant))
    };
    let grants = existing.iter().filter(|acl| acl.permission == Permission::Allow);
    grants.filter(|grant| !is_implied(grant, rules) && !is_denied(grant)).cloned().collect()
}

fn is_implied(acl: &Acl, rules: &[Acl]) -> bool {
    rules.iter().any(|rule| rule.permission == acl.permission && rule.includes(acl))
}

fn format_acls(acls: &[Acl]) -> String {
    format_name_list(&Vec::from_iter(acls.iter().map(Acl::to_string)))
}
