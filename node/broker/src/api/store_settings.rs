//! Settings that only the object store can judge. The handlers of topics and settings ask here before they plan.

use super::Call;
use crate::forward::RequestRefusal;
use highwater_core::config::{BROKER, StoreSettings};
use highwater_core::metadata::{ConfigResource, Controller, MetadataImage, Plan, PlanContext, Record};
use highwater_core::sorted::SortedSet;
use highwater_protocol::{ErrorCode, Message};

const ENABLE: &str = "remote.storage.enable";

/// Whether a broker's setting says which store is used, or how the node gets in.
pub(super) fn decides_store(setting: &str) -> bool {
    let name = BROKER.definition(setting).and_then(|it| it.name.strip_prefix("highwater.tiering."));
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

/// Why `topic` cannot get these settings now, if they turn tiering on.
pub(super) fn refusal_of_topic<'a>(
    call: &Call<'_>,
    topic: &str,
    mut settings: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Option<String> {
    let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
    if !settings.any(|(name, value)| name == ENABLE && value.is_some_and(is_true)) {
        return None;
    }
    let image = call.metadata().image();
    let present =
        image.topic(topic).and_then(|topic| image.config(&ConfigResource::Topic(topic.id)).get(ENABLE));
    if present.is_some_and(|value| is_true(value)) {
        return None;
    }
    call.metadata().bucket().refusal_of_topics(&image)
}

/// Tries the stores that `preview` leads to, and has the controller carry out `plan` if they work. `preview` plans the request's
/// changes of brokers without `validate_only`, so that a dry run tries the store, too.
pub(super) fn try_stores_then_plan<R>(
    call: Call<'_>,
    preview: &dyn Fn(&Controller, PlanContext<'_>) -> Vec<Record>,
    plan: impl FnOnce(&Controller, PlanContext<'_>) -> Plan<R> + Send + 'static,
) where
    R: Message + Clone + Send + 'static,
{
    let metadata = call.metadata();
    let image = metadata.image();
    let context = metadata.plan_context();
    let records = preview(&Controller::new(MetadataImage::clone(&image)), context);
    let stores = new_stores(&image, &records, context);
    if stores.is_empty() {
        return metadata.plan(call.responder, plan);
    }
    let broker = call.broker.clone();
    let body = call.raw.body.clone();
    let responder = call.responder;
    call.broker.spawn(async move {
        let bucket = broker.metadata().bucket();
        match bucket.refusal_of_stores(&stores, &image, &broker.clock().steady()).await {
            Some(why) => responder.refuse_all(&body, &RequestRefusal::new(ErrorCode::InvalidConfig, why)),
            None => broker.metadata().plan(responder, plan),
        }
    });
}

/// The settings of the store that brokers have after `records`, where they differ from those before. This node's file stands in for
/// the files of the others.
fn new_stores(image: &MetadataImage, records: &[Record], context: PlanContext<'_>) -> Vec<StoreSettings> {
    let brokers = records.iter().filter_map(|record| match record {
        Record::Config { resource: ConfigResource::Broker(id), .. } => Some(*id),
        Record::Config { resource: ConfigResource::BrokerDefault, .. } => Some(context.node),
        _ => None,
    });
    let after = image.replayed(records);
    let mut stores = Vec::new();
    for broker in &SortedSet::from_iter(brokers) {
        let store = |image: &MetadataImage| image.broker_config(*broker, context.fixed).tiering.store;
        if let Some(new) = store(&after)
            && store(image).as_ref() != Some(&new)
            && !stores.contains(&new)
        {
            stores.push(new);
        }
    }
    stores
}
