//! Remembers which schema registry belongs to a source, so that a mistyped `--schemas` URL copies nothing.
//!
//! A schema id never changes its meaning, so the import of another registry cannot be undone. URLs do not identify a
//! registry, but most registries report the id of the Kafka cluster that stores their schemas.

use super::history::{check_source_is_known, source_record};
use super::{MirrorPlanResult, format_name_list};
use crate::message::MirrorRejection;
use highwater_core::metadata::{CopiedRule, MetadataImage, Mirror, Record, SourceRecord};

fn known_registries<'a>(image: &'a MetadataImage, cluster_id: &'a str) -> Vec<&'a str> {
    let rules = image.mirrors().history().rules_of(cluster_id);
    rules
        .filter_map(|rule| if let CopiedRule::Registry(id) = rule { Some(id.as_str()) } else { None })
        .collect()
}

fn registry_record(cluster_id: &str, registry_id: &str, is_present: bool) -> Record {
    let rule = CopiedRule::Registry(registry_id.to_owned());
    source_record(SourceRecord::Rule(cluster_id.to_owned(), rule, is_present))
}

/// Plans to remember a source's first registry. Fails with the known registries if `registry_id` is another one.
fn remember_registry<'a>(
    image: &'a MetadataImage,
    source_id: &'a str,
    registry_id: &str,
) -> Result<Vec<Record>, Vec<&'a str>> {
    let known = known_registries(image, source_id);
    if known.contains(&registry_id) {
        return Ok(Vec::new());
    }
    if !known.is_empty() {
        return Err(known);
    }
    Ok(Vec::from_iter(image.supports_redundancy().then(|| registry_record(source_id, registry_id, true))))
}

/// Plans to remember the registry of the `requested` definition. `registry_id` is the Kafka cluster that the registry
/// reports, if any. Rejects a new URL that leads to another registry than earlier mirrors of the source have copied.
pub fn record_registry(
    image: &MetadataImage,
    name: &str,
    requested: &Mirror,
    registry_id: Option<&str>,
) -> MirrorPlanResult {
    let source_id = &requested.cluster_id;
    // A running mirror checks its own URL, and its other options must remain changeable.
    let is_new_url = image.mirrors().get(name).is_none_or(|it| it.schemas_url != requested.schemas_url);
    let unknown_id = registry_id.filter(|id| is_new_url && !known_registries(image, source_id).contains(id));
    let Some((url, registry_id)) = requested.schemas_url.as_ref().zip(unknown_id) else {
        return Ok((Vec::new(), Vec::new()));
    };
    let records = remember_registry(image, source_id, registry_id).map_err(|known| {
        MirrorRejection::invalid(format!(
            "Nothing is changed, because {url} is the schema registry of the cluster {registry_id}, and this source's \
             schemas have so far come from the registry of the cluster {}. Copying another registry takes its schema \
             ids permanently. Correct --schemas. If the URL is right, run `highwater mirror forget {source_id} \
             --registry --execute`, and repeat this command.",
            format_name_list(&known)
        ))
    })?;
    // Several clusters may share one registry, so this is no error.
    let note = (registry_id != source_id).then(|| {
        format!("{url} is the schema registry of the cluster {registry_id}, and the source is the cluster {source_id}.")
    });
    Ok((records, Vec::from_iter(note)))
}

/// Plans to remember the registry that a running `mirror` is about to copy. Rejects one that has replaced the registry
/// that the source's schemas have so far come from.
pub fn confirm_registry(
    image: &MetadataImage,
    mirror: &Mirror,
    registry_id: Option<&str>,
) -> Result<Vec<Record>, MirrorRejection> {
    let source_id = &mirror.cluster_id;
    let Some(registry_id) = registry_id else { return Ok(Vec::new()) };
    remember_registry(image, source_id, registry_id).map_err(|known| {
        MirrorRejection::invalid(format!(
            "the URL now leads to the registry of the cluster {registry_id} instead of {}. If that is intended, run \
             `highwater mirror forget {source_id} --registry --execute`",
            format_name_list(&known)
        ))
    })
}

/// Plans `mirror forget --registry`, after which a mirror of the source may copy any registry.
pub fn forget_registry(image: &MetadataImage, cluster_id: &str) -> MirrorPlanResult {
    check_source_is_known(image, cluster_id)?;
    let known = known_registries(image, cluster_id);
    let note = if known.is_empty() {
        "No schema registry is recorded for this source.".to_owned()
    } else {
        format!(
            "The schemas from the registry of the cluster {} keep their ids. Another registry's schemas with the same \
             ids cannot be copied.",
            format_name_list(&known)
        )
    };
    Ok((known.iter().map(|id| registry_record(cluster_id, id, false)).collect(), vec![note]))
}
