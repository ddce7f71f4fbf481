//! Handles `highwater mirror create`, and the preview that `highwater mirror check` requests, on the active
//! controller.

use crate::commands::truncate_notes;
use crate::source::SourceClient;
use crate::{MirrorService, not_controller_error, syncing};
use highwater_core::metadata::{MetadataImage, Mirror, MirrorOptions, Record};
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{
    FindingVerdict, MirrorFinding, PREVIEW_NAME, empty_mirror_reason, format_findings, merge_findings,
};
use highwater_mirror::message::{MirrorControlReply, MirrorRejection, MirrorScope, decode_client_settings};
use highwater_mirror::moved_consumers;
use highwater_mirror::plan;
use highwater_mirror::saved_offsets;
use highwater_mirror::selection::{MirrorSelection, TopicDecision, unmatched_selection_reason};
use std::sync::Arc;

const SETTINGS_DROPPED: &str = "\nThe mirror does not send its saved credentials to a new source address or --schemas URL. \
    Repeat the command with --source-config.";

/// What a definition declares about the use of the target cluster.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    /// An existing mirror keeps its purpose, and a new one serves a migration.
    Unchanged,
    Standby,
}

impl Purpose {
    fn plan(self, image: &MetadataImage, name: &str) -> Result<Option<Record>, MirrorRejection> {
        match self {
            Self::Unchanged => Ok(None),
            Self::Standby => plan::declare_standby(image, name),
        }
    }
}

/// What the controller has read about a requested definition.
pub(crate) struct PreparedDefinition {
    pub(crate) catalog: SourceCatalog,
    /// The Kafka cluster that the source's schema registry reports.
    registry_id: Option<String>,
    /// What the operator should know about the selection.
    notes: Vec<String>,
}

impl MirrorService {
    /// Creates a mirror, or updates an existing one, after checking that its source is readable. Creates the
    /// mirror's topics before it returns. If `options` is `None`, the mirror retains its current options.
    pub(crate) async fn create(
        self: Arc<Self>,
        name: String,
        mut mirror: Mirror,
        options: Option<MirrorOptions>,
        purpose: Purpose,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let (image, name) = (self.host.image(), &name);
        let options = options.unwrap_or_else(|| (*image.mirrors().options(name)).clone());
        let PreparedDefinition { catalog, registry_id, mut notes } =
            self.prepare_definition(&image, name, &mut mirror, &options).await?;
        let conflicts =
            self.find_run(name).map(|run| run.schemas.conflict_descriptions()).unwrap_or_default();
        let planned = self.commit(|image| {
            let (mut records, mut notes) = plan::create(image, name, &mirror)?;
            let (registry, registry_notes) =
                plan::record_registry(image, name, &mirror, registry_id.as_deref())?;
            records.extend(registry);
            records.extend(plan::record_schema_conflicts(image, &mirror, &conflicts));
            let changes =
                [plan::set_options(image, self.plan_context(), name, &options)?, purpose.plan(image, name)?];
            if changes.iter().any(Option::is_some) && image.mirrors().get(name).is_some() {
                notes = vec![format!("The mirror {name} has the new options now.")];
            }
            records.extend(changes.into_iter().flatten());
            Ok((records, [notes, registry_notes].concat()))
        });
        notes.splice(0..0, planned.await?);
        if catalog.topics.is_empty() {
            notes.push(
                "No topic of the source matches yet, or the mirror's user may describe none.".to_owned(),
            );
        }
        // The sync task would also apply the catalog, but applying it here ensures that the topics exist when
        // the command returns.
        let findings =
            syncing::apply_catalog(&self, name, &catalog).await.map_err(|_| not_controller_error())?;
        let removed = plan::acls_only_in(&image, &self.host.image());
        notes.extend(
            (!removed.is_empty()).then(|| format!("These ACLs are removed here: {}.", removed.join(", "))),
        );
        let added = plan::acls_only_in(&self.host.image(), &image);
        // A topic may stem from a stage whose history an operator has forgotten.
        // In a failback, the source may still have grants that were revoked here.
        let is_first_attempt = image.mirrors().get(name).is_none()
            && !catalog.has_promoted_topic
            && !image.mirrors().has_migrated_from(&mirror.cluster_id)
            && image.mirrors().history().rules_of(&mirror.cluster_id).next().is_none()
            && image.topics().all(|topic| topic.is_internal());
        if !is_first_attempt && !added.is_empty() {
            notes.push(format!("These ACLs are added here: {}.", plan::format_name_list(&added)));
        }
        let changed = plan::changed_settings(&image, &self.host.image(), name);
        if !changed.is_empty() {
            notes.push(format!("These settings are changed here: {}.", plan::format_name_list(&changed)));
        }
        let saved = saved_offsets::findings(&self.host.image(), name, FindingVerdict::Note);
        let mut findings = [findings, merge_findings(saved)].concat();
        if !crate::schemas::should_copy_schemas(&self.host.image(), name) {
            findings.extend(mirror.schemas_url.as_deref().map(crate::schemas::copy_ended_finding));
        }
        if self.host.image().mirrors().topics_of(name).next().is_none() {
            notes.splice(..0, empty_mirror_reason(&findings));
        }
        notes.extend(format_findings(&findings, |verdict| verdict > FindingVerdict::Excluded));
        Ok(MirrorControlReply::Done(notes))
    }

    /// Validates and completes a requested definition.
    pub(crate) async fn prepare_definition(
        &self,
        image: &MetadataImage,
        name: &str,
        mirror: &mut Mirror,
        options: &MirrorOptions,
    ) -> Result<PreparedDefinition, MirrorRejection> {
        mirror.cluster_id.clear();
        mirror.is_paused = false;
        let existing = image.mirrors().get(name);
        if let Some(existing) = existing {
            inherit_credentials(existing, mirror);
        }
        let has_dropped_settings =
            existing.is_some_and(|it| has_client_settings(it) && !has_client_settings(mirror));
        plan::check_definition(image, name, mirror)?;
        plan::set_options(image, self.plan_context(), name, options)?;
        let selection = MirrorSelection::compile(mirror, options)?;
        let (catalog, registry_id) =
            self.read_new_source(image, name, mirror, &selection).await.map_err(|mut rejection| {
                if has_dropped_settings {
                    rejection.message += SETTINGS_DROPPED;
                }
                rejection
            })?;
        mirror.cluster_id.clone_from(&catalog.cluster_id);
        plan::check_acls_can_follow(image, name, mirror, &catalog)?;
        if let Some(url) = &mirror.schemas_url
            && image.mirrors().get(name).is_some_and(|it| it.schemas_url != mirror.schemas_url)
            && !crate::schemas::should_copy_schemas(image, name)
            && catalog.topics.iter().all(|topic| image.topic(&topic.name).is_some())
        {
            return Err(MirrorRejection::invalid(format!(
                "Nothing is changed, because a mirror copies no schemas once all its topics are writable. \
                 `highwater schema import --from {url} --merge` copies them."
            )));
        }
        let mut notes = self.narrowing_notes(image, name, &selection);
        let is_new_exclusion = options.excluded_acls != image.mirrors().options(name).excluded_acls;
        let matches_nothing = catalog.acls.is_some() && catalog.excluded_acls.is_empty();
        if is_new_exclusion && matches_nothing && !options.excluded_acls.is_empty() {
            notes.push(
                "--exclude-acls matches no ACL of the source yet, so all of them are copied.".to_owned(),
            );
        }
        notes.extend(plan::unknown_settings_note(options));
        Ok(PreparedDefinition { catalog, registry_id, notes })
    }

    /// Makes the checks of `create`, and describes what it would change.
    pub(crate) async fn preview_definition(
        &self,
        name: &str,
        mut mirror: Mirror,
        options: &MirrorOptions,
        purpose: Purpose,
    ) -> Result<Vec<String>, MirrorRejection> {
        let before = self.host.image();
        let PreparedDefinition { catalog, registry_id, notes: narrowing } =
            self.prepare_definition(&before, name, &mut mirror, options).await?;
        let (_, registry_notes) = plan::record_registry(&before, name, &mirror, registry_id.as_deref())?;
        let (after, findings) = self.simulate(name, &mirror, options, purpose, &catalog).await?;
        let verb = if before.mirrors().get(name).is_some() { "update" } else { "create" };
        let scope = MirrorScope { mirror: name.to_owned(), topics: Vec::new() };
        let mut notes =
            [vec![crate::dry_run::headline(&after, &scope, verb)?], narrowing, registry_notes].concat();
        let added = plan::acls_only_in(&after, &before);
        let removed = plan::acls_only_in(&before, &after);
        notes.extend(
            (!added.is_empty()).then(|| format!("would add ACLs: {}", plan::format_name_list(&added))),
        );
        notes.extend((!removed.is_empty()).then(|| format!("would remove ACLs: {}", removed.join(", "))));
        let changed = plan::changed_settings(&before, &after, name);
        notes.extend(
            (!changed.is_empty()).then(|| format!("would change {}", plan::format_name_list(&changed))),
        );
        notes.extend(mirror.schemas_url.as_ref().map(|url| {
            format!(
                "would copy the schemas of {url}; a dry run does not list the resulting changes, but `highwater mirror check \
                 --schemas URL` lists the conflicts"
            )
        }));
        if after.mirrors().topics_of(name).next().is_none() {
            let reason =
                empty_mirror_reason(&findings).or_else(|| unmatched_selection_reason(&mirror, &catalog));
            notes.splice(..0, reason);
        }
        notes.extend(format_findings(&findings, |verdict| verdict > FindingVerdict::Excluded));
        Ok(notes)
    }

    /// Describes those of the groups `running_here` that may read a topic which the definition would add.
    pub(crate) async fn moved_consumers(
        &self,
        name: &str,
        mut mirror: Mirror,
        options: &MirrorOptions,
        running_here: &[String],
    ) -> Result<Vec<String>, MirrorRejection> {
        let image = self.host.image();
        if let Some(existing) = image.mirrors().get(name) {
            inherit_credentials(existing, &mut mirror);
        }
        plan::check_definition(&image, name, &mirror)?;
        let selection = MirrorSelection::compile(&mirror, options)?;
        let source = self
            .create_source_client(&mirror)
            .map_err(|error| MirrorRejection::invalid(error.to_string()))?;
        let read = source.groups(&selection, &[], false).await;
        let read = read.map_err(|error| MirrorRejection::invalid(error.to_string()))?;
        Ok(moved_consumers::describe(&image, name, &selection, &read.groups, running_here))
    }

    /// Reads the source cluster's catalog (its topics, settings, ACLs and quotas) for a new or changed mirror.
    /// Also returns the Kafka cluster that its schema registry reports.
    /// Rejects a source that is unreadable, is this cluster itself, denies permissions that the mirror needs,
    /// or has an unusable schema registry.
    async fn read_new_source(
        &self,
        image: &MetadataImage,
        name: &str,
        mirror: &Mirror,
        selection: &MirrorSelection,
    ) -> Result<(SourceCatalog, Option<String>), MirrorRejection> {
        let node = self.host.id();
        let unreadable_error = |error: SourceError| {
            MirrorRejection::invalid(format!("Node {node} cannot read the source: {error}"))
        };
        let source =
            self.create_source_client(mirror).map_err(|error| MirrorRejection::invalid(error.to_string()))?;
        let mut catalog = source
            .catalog(selection, &syncing::copied_topics(image, name))
            .await
            .map_err(unreadable_error)?;
        if self.is_this_cluster(&source, &catalog.cluster_id) {
            return Err(MirrorRejection::invalid(format!(
                "{} is this cluster itself. --from names the source, and --bootstrap the cluster that gets the copy.",
                mirror.bootstrap
            )));
        }
        if !catalog.missing_permissions.is_empty() {
            return Err(MirrorRejection::invalid(
                truncate_notes(format_findings(&catalog.missing_permissions, |_| true)).join("\n"),
            ));
        }
        source.report_hidden_copies(image, selection, &mut catalog).await.map_err(unreadable_error)?;
        syncing::compare_default_access(self, &source, &mut catalog, None).await.map_err(unreadable_error)?;
        let checked = self.check_registry(mirror).await;
        let registry_id = checked.map_err(|error| {
            MirrorRejection::invalid(format!("Node {node} cannot read the source's schema registry: {error}"))
        })?;
        Ok((catalog, registry_id))
    }

    /// Whether the source is this cluster itself. Compares broker addresses as well as the cluster id, because
    /// two clusters started from the same compose file have the same id.
    fn is_this_cluster(&self, source: &SourceClient, cluster_id: &str) -> bool {
        let (image, source_brokers) = (self.host.image(), source.cluster().brokers());
        let mut target_endpoints = image.brokers().flat_map(|(_, registration)| &registration.endpoints);
        image.cluster_id() == Some(cluster_id)
            && target_endpoints.any(|endpoint| {
                source_brokers
                    .values()
                    .any(|broker| broker.host == endpoint.host && broker.port == endpoint.port)
            })
    }

    /// Returns notes for the operator about the topics and groups that a mirror already copies, but that its
    /// new `selection` excludes. Such topics continue to be copied, whereas the offsets of such groups do not.
    fn narrowing_notes(&self, image: &MetadataImage, name: &str, selection: &MirrorSelection) -> Vec<String> {
        let topics = syncing::copied_topics(image, name).into_iter();
        let topics = Vec::from_iter(
            topics.filter(|topic| selection.decide_topic(topic, false) == TopicDecision::Excluded),
        );
        let mut groups = self
            .find_run(name)
            .map(|run| run.syncing.last_round.lock().copied_groups.clone())
            .unwrap_or_default();
        groups.retain(|group| !selection.is_group_selected(group));
        let topics_note = format!(
            "These topics go on being copied until they are promoted or deleted here: {}.",
            plan::format_name_list(&topics)
        );
        let groups_note = format!(
            "The offsets of these groups no longer follow the source: {}.",
            plan::format_name_list(&groups)
        );
        [(!topics.is_empty()).then_some(topics_note), (!groups.is_empty()).then_some(groups_note)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Simulates the creation of a mirror, and of everything in the source's `catalog` that it would copy, on a
    /// scratch copy of the metadata. Returns the differences between source and target that would remain.
    /// Commits nothing.
    pub(crate) async fn preview(
        self: Arc<Self>,
        mirror: Mirror,
        options: MirrorOptions,
        catalog: SourceCatalog,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let mirror = Mirror { cluster_id: catalog.cluster_id.clone(), is_paused: false, ..mirror };
        let (_, findings) =
            self.simulate(PREVIEW_NAME, &mirror, &options, Purpose::Unchanged, &catalog).await?;
        Ok(MirrorControlReply::Findings(findings))
    }

    /// Returns the metadata and the findings that a definition would produce.
    async fn simulate(
        &self,
        name: &str,
        mirror: &Mirror,
        options: &MirrorOptions,
        purpose: Purpose,
        catalog: &SourceCatalog,
    ) -> Result<(MetadataImage, Vec<MirrorFinding>), MirrorRejection> {
        let mut image = (*self.host.image()).clone();
        let (mut records, _) = plan::create(&image, name, mirror)?;
        records.extend(plan::set_options(&image, self.plan_context(), name, options)?);
        records.extend(purpose.plan(&image, name)?);
        loop {
            image = image.replayed(&records);
            let findings;
            (records, findings) = self.plan_catalog_changes(&image, name, catalog);
            if records.is_empty() {
                let saved = saved_offsets::findings(&image, name, FindingVerdict::Note);
                return Ok((image, [findings, merge_findings(saved)].concat()));
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Copies the client settings of the `existing` mirror into its `requested` new definition, if the command has
/// no `--source-config`. Does so only if the bootstrap servers are unchanged and the registry URL is unchanged
/// or removed, so that the secrets are never sent to another address.
fn inherit_credentials(existing: &Mirror, requested: &mut Mirror) {
    let has_same_registry = requested.schemas_url.is_none() || requested.schemas_url == existing.schemas_url;
    if !has_client_settings(requested) && requested.bootstrap == existing.bootstrap && has_same_registry {
        requested.client = existing.client.clone();
    }
}

/// Whether `mirror` has settings for its source's clients, even if they cannot be decoded.
fn has_client_settings(mirror: &Mirror) -> bool {
    decode_client_settings(&mirror.client).is_none_or(|settings| !settings.is_empty())
}
