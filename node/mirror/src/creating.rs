//! Handles `highwater mirror create`, and the preview that `highwater mirror check` requests, on the active
//! controller.

use crate::commands::first_sentences;
use crate::source::Source;
use crate::{Mirrors, not_controller, syncing};
use highwater_core::metadata::{MetadataImage, Mirror, MirrorOptions};
use highwater_mirror::catalog::Catalog;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Verdict, sentences};
use highwater_mirror::message::{Answer, Refusal, open_client};
use highwater_mirror::plan;
use highwater_mirror::selection::{Choice, Selection};
use std::sync::Arc;

/// The placeholder name of the mirror in a preview. It appears in the commands that the preview's findings
/// suggest.
const PREVIEW_NAME: &str = "NAME";

impl Mirrors {
    /// Creates a mirror, or updates an existing one. If `options` is `None`, the mirror retains its current
    /// options.
    pub(crate) async fn create(
        self: Arc<Self>,
        name: String,
        mut mirror: Mirror,
        options: Option<MirrorOptions>,
    ) -> Result<Answer, Refusal> {
        let (image, name) = (self.host.image(), &name);
        let options = options.unwrap_or_else(|| (*image.mirrors().options(name)).clone());
        (mirror.cluster_id, mirror.is_paused) = (String::new(), false);
        if let Some(known) = image.mirrors().get(name) {
            keep_credentials(known, &mut mirror);
        }
        plan::check_definition(&image, name, &mirror)?;
        plan::set_options(&image, self.context(), name, &options)?;
        let selection = Selection::of(&mirror, &options)?;
        let catalog = self.read_new_source(&image, name, &mirror, &selection).await?;
        mirror.cluster_id.clone_from(&catalog.cluster_id);

        let mut notes = self.narrowing_notes(&image, name, &selection);
        let planned = self.commit(|image| {
            let (mut records, notes) = plan::create(image, name, &mirror)?;
            let Some(record) = plan::set_options(image, self.context(), name, &options)? else {
                return Ok((records, notes));
            };
            records.push(record);
            let changed =
                image.mirrors().get(name).map(|_| format!("The mirror {name} has the new options now."));
            Ok((records, Vec::from_iter(changed)))
        });
        notes.splice(0..0, planned.await?);
        if catalog.topics.is_empty() {
            notes.push(
                "No topic of the source matches yet, or the mirror's user may describe none.".to_owned(),
            );
        }
        // The sync task would also apply the catalog, but applying it here ensures that the topics exist when
        // the command returns.
        let findings = syncing::follow(&self, name, &catalog).await.map_err(|_| not_controller())?;
        notes.extend(sentences(&findings, |verdict| verdict > Verdict::Excluded));
        Ok(Answer::Done(notes))
    }

    /// Reads the source's catalog for a new or changed mirror. Rejects a source that is unreadable, is this
    /// cluster itself, or denies permissions that the mirror needs.
    async fn read_new_source(
        &self,
        image: &MetadataImage,
        name: &str,
        mirror: &Mirror,
        selection: &Selection,
    ) -> Result<Catalog, Refusal> {
        let node = self.host.id();
        let unreadable =
            |why: SourceError| Refusal::invalid(format!("Node {node} cannot read the source: {why}"));
        let source = self.open(mirror).map_err(|why| Refusal::invalid(why.to_string()))?;
        let catalog = source.catalog(selection, &syncing::copies(image, name)).await.map_err(unreadable)?;
        if self.is_this_cluster(&source, &catalog.cluster_id) {
            return Err(Refusal::invalid(format!(
                "{} is this cluster itself. --from names the source, and --bootstrap the cluster that gets the copy.",
                mirror.bootstrap
            )));
        }
        if !catalog.missing_rights.is_empty() {
            return Err(Refusal::invalid(
                first_sentences(sentences(&catalog.missing_rights, |_| true)).join("\n"),
            ));
        }
        let checked = self.check_registry(mirror).await;
        checked.map_err(|why| {
            Refusal::invalid(format!("Node {node} cannot read the source's schema registry: {why}"))
        })?;
        Ok(catalog)
    }

    /// Whether the source is this cluster itself. Compares broker addresses as well as the cluster id, because
    /// two clusters started from the same compose file have the same id.
    fn is_this_cluster(&self, source: &Source, cluster_id: &str) -> bool {
        let (image, theirs) = (self.host.image(), source.cluster().brokers());
        let mut ours = image.brokers().flat_map(|(_, registration)| &registration.endpoints);
        image.cluster_id() == Some(cluster_id)
            && ours.any(|our| theirs.values().any(|their| their.host == our.host && their.port == our.port))
    }

    /// Returns notes that tell the operator what happens to the topics and groups that the mirror already
    /// copies, but that the new selection excludes.
    fn narrowing_notes(&self, image: &MetadataImage, name: &str, selection: &Selection) -> Vec<String> {
        let topics = syncing::copies(image, name).into_iter();
        let topics =
            Vec::from_iter(topics.filter(|topic| selection.choice(topic, false) == Choice::Excluded));
        let mut groups =
            self.run_of(name).map(|run| run.syncing.seen.lock().copied_groups.clone()).unwrap_or_default();
        groups.retain(|group| !selection.has_group(group));
        let of_topics = format!(
            "These topics go on being copied until they are promoted or deleted here: {}.",
            plan::listed(&topics)
        );
        let of_groups =
            format!("The offsets of these groups no longer follow the source: {}.", plan::listed(&groups));
        [(!topics.is_empty()).then_some(of_topics), (!groups.is_empty()).then_some(of_groups)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Plans a new mirror and everything that it would copy against a scratch copy of the metadata, and returns
    /// the findings. Commits nothing.
    pub(crate) async fn preview(
        self: Arc<Self>,
        mirror: Mirror,
        options: MirrorOptions,
        catalog: Catalog,
    ) -> Result<Answer, Refusal> {
        let mut image = (*self.host.image()).clone();
        let mirror = Mirror { cluster_id: catalog.cluster_id.clone(), is_paused: false, ..mirror };
        let (mut records, _) = plan::create(&image, PREVIEW_NAME, &mirror)?;
        records.extend(plan::set_options(&image, self.context(), PREVIEW_NAME, &options)?);
        loop {
            image = image.replayed(&records);
            let findings;
            (records, findings) = self.plan_following(&image, PREVIEW_NAME, &catalog);
            if records.is_empty() {
                return Ok(Answer::Found(findings));
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Copies the existing client settings into `requested` if the command has no `--source-config`. Does so only
/// if the broker and registry addresses are unchanged, so that the secrets are never sent to another address.
fn keep_credentials(known: &Mirror, wanted: &mut Mirror) {
    let has_no_settings = open_client(&wanted.client).is_some_and(|settings| settings.is_empty());
    let has_same_registry = wanted.schemas_url.is_none() || wanted.schemas_url == known.schemas_url;
    if has_no_settings && wanted.bootstrap == known.bootstrap && has_same_registry {
        wanted.client = known.client.clone();
    }
}
