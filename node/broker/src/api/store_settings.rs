//! Validates settings that can only be checked against the object store, and backs up topics before their
//! retention is reduced. The topic and config handlers call this module before they submit a plan to the controller.

use super::RequestCall;
use super::authorization::BrokerAccess;
use crate::forward::{RequestRejection, Responder};
use crate::tiering::DestructiveChange::RetentionReduction;
use highwater_core::config::{BROKER, REMOTE_STORAGE, StoreSettings};
use highwater_core::metadata::{ConfigResource, Controller, MetadataImage, Plan, PlanContext, Record};
use highwater_core::sorted::SortedSet;
use highwater_protocol::{ErrorCode, Message};
use highwater_tier::upload::topics_with_reduced_retention;

/// Whether a broker setting selects the object store, or controls how the node connects and authenticates to
/// the store.
pub(super) fn is_store_access_setting(setting: &str) -> bool {
    let name =
        BROKER.definition(setting).and_then(|definition| definition.name.strip_prefix("highwater.tiering."));
    matches!(
        name,
        Some(
            "url"
                | "endpoint"
                | "region"
                | "access.key.id"
                | "secret.access.key"
                | "google.credentials"
                | "path.style"
                | "ca.file"
                | "proxy"
                | "kms.key.id"
        )
    )
}

/// Returns the reason to reject `settings` if they newly enable `remote.storage.enable` for `topic` and the
/// cluster's object store does not permit that. Otherwise returns `None`, also if the store is only temporarily
/// unavailable.
pub(super) fn tiering_rejection<'a>(
    call: &RequestCall<'_>,
    topic: &str,
    mut settings: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Option<String> {
    let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
    if !settings.any(|(name, value)| name == REMOTE_STORAGE && value.is_some_and(is_true)) {
        return None;
    }
    let image = call.metadata().image();
    let current = image
        .topic(topic)
        .and_then(|topic| image.config(&ConfigResource::Topic(topic.id)).get(REMOTE_STORAGE));
    if current.is_some_and(|value| is_true(value)) {
        return None;
    }
    call.metadata().bucket().topic_tiering_rejection(&image)
}

/// Tests each new object store configuration that a change of broker settings would produce. If all of them
/// work, has the controller run `plan`, which computes the request's metadata records and response. Otherwise
/// rejects the request with `InvalidConfig`.
///
/// `preview` returns the records for the request's broker changes and ignores `validate_only`, so that a dry
/// run tests the store too.
///
/// Also rejects the request if a broker cannot apply one of its security settings.
pub(super) fn probe_stores_then_plan<R>(
    call: RequestCall<'_>,
    preview: &dyn Fn(&Controller, PlanContext<'_>) -> Vec<Record>,
    plan: impl Fn(&Controller, PlanContext<'_>) -> Plan<R> + Send + 'static,
) where
    R: Message + Clone + Send + 'static,
{
    let metadata = call.metadata();
    let image = metadata.image();
    let context = metadata.plan_context();
    let records = preview(&Controller::new(MetadataImage::clone(&image)), context);
    if let Err(error) = crate::security::check_security_changes(&image, &records) {
        let rejection = RequestRejection::new(ErrorCode::InvalidConfig, error.to_string());
        return call.responder.reject_all(&call.raw.body, &rejection);
    }
    let stores = changed_store_settings(&image, &records, context);
    if stores.is_empty() {
        return back_up_then_plan(call.broker, call.responder, plan);
    }
    let broker = call.broker.clone();
    let body = call.raw.body.clone();
    let responder = call.responder;
    call.broker.spawn(async move {
        let bucket = broker.metadata().bucket();
        match bucket.store_settings_rejection(&stores, &image, &broker.clock().steady()).await {
            Some(reason) => {
                responder.reject_all(&body, &RequestRejection::new(ErrorCode::InvalidConfig, reason));
            }
            None => back_up_then_plan(&broker, responder, plan),
        }
    });
}

/// Has the controller run `plan`, a change of settings. If the change reduces the retention of backed-up topics,
/// first updates their backup. The change proceeds even if that backup fails or times out.
///
/// Later changes wait for this one, which would otherwise overwrite its own correction.
pub(super) fn back_up_then_plan<R>(
    broker: &BrokerAccess,
    responder: Responder,
    plan: impl Fn(&Controller, PlanContext<'_>) -> Plan<R> + Send + 'static,
) where
    R: Message + Clone + Send + 'static,
{
    let metadata = broker.metadata();
    if !metadata.backups().is_supported() {
        return metadata.plan(responder, plan);
    }
    let image = metadata.image();
    let context = metadata.plan_context();
    let records = plan(&Controller::new(MetadataImage::clone(&image)), context).records;
    let topics =
        metadata.backups().filter_backed_up(&topics_with_reduced_retention(&image, &records, context));
    let ticket = metadata.backups().settings_queue.enqueue();
    if topics.is_empty() && ticket.is_first() {
        return metadata.plan(responder, plan);
    }
    let access = broker.clone();
    broker.spawn(async move {
        if !topics.is_empty() {
            access.metadata().backups().back_up_before(RetentionReduction, topics, None).await;
        }
        ticket.submit_in_order(move || access.metadata().plan(responder, plan)).await;
    });
}

/// Returns the distinct new object store settings that brokers would have after `records`. A change of the
/// cluster-wide broker defaults is evaluated for this node only. The static settings of the other brokers are
/// unknown, so this node's are used instead.
fn changed_store_settings(
    image: &MetadataImage,
    records: &[Record],
    context: PlanContext<'_>,
) -> Vec<StoreSettings> {
    let brokers = records.iter().filter_map(|record| match record {
        Record::Config { resource: ConfigResource::Broker(id), .. } => Some(*id),
        Record::Config { resource: ConfigResource::BrokerDefault, .. } => Some(context.node),
        _ => None,
    });
    let after = image.replayed(records);
    let mut stores = Vec::new();
    for broker in &SortedSet::from_iter(brokers) {
        let store = |image: &MetadataImage| image.broker_config(*broker, context.static_config).tiering.store;
        if let Some(new) = store(&after)
            && store(image).as_ref() != Some(&new)
            && !stores.contains(&new)
        {
            stores.push(new);
        }
    }
    stores
}
