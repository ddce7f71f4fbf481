//! Handlers for DescribeConfigs (32), AlterConfigs (33), IncrementalAlterConfigs (44) and ListConfigResources
//! (74).

use super::RequestCall;
use super::store_settings::{
    back_up_then_plan, is_store_access_setting, probe_stores_then_plan, tiering_rejection,
};
use crate::api::authorization::Operation::{Alter, AlterConfigs, DescribeConfigs, Write};
use crate::api::authorization::{BrokerAccess, missing_permission_message};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{
    ConfigResource, Controller, MetadataImage, PlanContext, describe_configs, list_config_resources,
    resource_type,
};
use highwater_core::security::{Resource, affects_authentication};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResourceResponse, DescribeConfigsRequest, DescribeConfigsResult,
    IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

/// Maps a config resource to the ACL resource that protects its settings.
const fn acl_resource(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        resource_type::TOPIC => Resource::topic(name),
        resource_type::GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    }
}

/// Authorizes a change of `settings` on the config resource `name`. If the change enables tiered storage for a
/// topic, also checks that the cluster's object store permits that. The error is the resource's entry for the
/// response.
fn check_change<'a>(
    call: &RequestCall<'_>,
    resource_type: i8,
    name: &'a str,
    settings: impl Iterator<Item = (&'a str, Option<&'a str>)> + Clone,
) -> Result<(), AlterConfigsResourceResponse> {
    check_permissions(call.broker, resource_type, name, settings.clone())?;
    if resource_type == resource_type::TOPIC
        && let Some(reason) = tiering_rejection(call, name, settings)
    {
        return Err(AlterConfigsResourceResponse {
            error_code: ErrorCode::InvalidConfig,
            error_message: Some(reason),
            resource_type,
            resource_name: name.to_owned(),
        });
    }
    Ok(())
}

fn check_permissions<'a>(
    broker: &BrokerAccess,
    resource_type: i8,
    name: &'a str,
    settings: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), AlterConfigsResourceResponse> {
    let check = |operation, resource: Resource<'_>, reason: &str| {
        broker.check(operation, resource).map_err(|error_code| AlterConfigsResourceResponse {
            error_code,
            error_message: Some(missing_permission_message(operation, &resource.to_string()) + reason),
            resource_type,
            resource_name: name.to_owned(),
        })
    };
    check(AlterConfigs, acl_resource(resource_type, name), "")?;
    for (setting, value) in settings {
        // Naming a dead-letter topic makes the broker write to that topic, so the client needs `Write` on it.
        let topic = value.map(str::trim).filter(|topic| !topic.is_empty());
        if let ("errors.deadletterqueue.topic.name", Some(topic)) = (setting, topic) {
            check(Write, Resource::topic(topic), "")?;
        }
        // A client that sets passwords or trusted certificates can become any user, so it needs the permission
        // that changes users.
        if resource_type == resource_type::BROKER && affects_authentication(setting) {
            check(
                Alter,
                Resource::CLUSTER,
                " A setting of TLS or SASL needs it, since it decides who can authenticate.",
            )?;
        }
        // Metadata backups in the object store contain every user's credentials.
        if resource_type == resource_type::BROKER && is_store_access_setting(setting) {
            let reason = " The settings of the object store need it, since they decide who gets the cluster's secrets.";
            check(Alter, Resource::CLUSTER, reason)?;
        }
    }
    Ok(())
}

/// Returns the names of the dynamic settings that a broker resource currently has. AlterConfigs replaces all
/// settings, so it removes these unless the request repeats them. Empty for other resource types.
fn dynamic_broker_settings<'a>(image: &'a MetadataImage, resource_type: i8, name: &str) -> Vec<&'a str> {
    if resource_type != resource_type::BROKER {
        return Vec::new();
    }
    let resource = match name.trim().parse() {
        Ok(id) => ConfigResource::Broker(BrokerId(id)),
        Err(_) => ConfigResource::BrokerDefault,
    };
    image.config(&resource).keys().map(String::as_str).collect()
}

/// Handles DescribeConfigs: responds with the requested settings of each resource, or with all its settings if
/// the request names none. Each setting has its source and, on request, its synonyms and documentation.
pub(super) fn describe(call: RequestCall<'_>, request: DescribeConfigsRequest) {
    let metadata = call.metadata();
    let image = metadata.image();
    let context = metadata.describe_context(call.listener());
    let mut response = describe_configs(&image, context, &ConfigMap::new(), &request);
    for result in &mut response.results {
        let resource = acl_resource(result.resource_type, &result.resource_name);
        if let Err(error_code) = call.broker.check(DescribeConfigs, resource) {
            let error_message = Some(missing_permission_message(DescribeConfigs, &resource.to_string()));
            *result = DescribeConfigsResult {
                error_code,
                error_message,
                configs: Vec::new(),
                ..std::mem::take(result)
            };
        }
    }
    call.responder.send(&response);
}

/// Handles AlterConfigs, which replaces all settings of a resource.
pub(super) fn alter(call: RequestCall<'_>, mut request: AlterConfigsRequest) {
    let image = call.metadata().image();
    let mut denied = Vec::new();
    request.resources.retain(|resource| {
        let current_settings =
            dynamic_broker_settings(&image, resource.resource_type, &resource.resource_name);
        let settings = resource.configs.iter().map(|config| (&*config.name, config.value.as_deref()));
        let settings = settings.chain(current_settings.into_iter().map(|name| (name, None)));
        check_change(&call, resource.resource_type, &resource.resource_name, settings)
            .map_err(|rejection| denied.push(rejection))
            .is_ok()
    });
    let resources = request.resources.iter().filter(|entry| entry.resource_type == resource_type::BROKER);
    let broker_request =
        AlterConfigsRequest { resources: resources.cloned().collect(), validate_only: false };
    let preview = |controller: &Controller, context: PlanContext<'_>| {
        controller.plan_alter_configs(context, &broker_request).records
    };
    let plan = move |controller: &Controller, context: PlanContext<'_>| {
        let mut plan = controller.plan_alter_configs(context, &request);
        plan.response.responses.extend_from_slice(&denied);
        plan
    };
    if broker_request.resources.is_empty() {
        return back_up_then_plan(call.broker, call.responder, plan);
    }
    probe_stores_then_plan(call, &preview, plan);
}

/// Handles IncrementalAlterConfigs, which changes individual settings (KIP-339).
pub(super) fn alter_incrementally(call: RequestCall<'_>, mut request: IncrementalAlterConfigsRequest) {
    let mut denied = Vec::new();
    request.resources.retain(|resource| {
        let settings = resource.configs.iter().map(|config| (&*config.name, config.value.as_deref()));
        check_change(&call, resource.resource_type, &resource.resource_name, settings)
            .map_err(|rejection| denied.push(rejection))
            .is_ok()
    });
    let resources = request.resources.iter().filter(|entry| entry.resource_type == resource_type::BROKER);
    let broker_request =
        IncrementalAlterConfigsRequest { resources: resources.cloned().collect(), validate_only: false };
    let preview = |controller: &Controller, context: PlanContext<'_>| {
        controller.plan_incremental_alter_configs(context, &broker_request).records
    };
    let plan = move |controller: &Controller, context: PlanContext<'_>| {
        let mut plan = controller.plan_incremental_alter_configs(context, &request);
        plan.response.responses.extend_from_slice(&denied);
        plan
    };
    if broker_request.resources.is_empty() {
        return back_up_then_plan(call.broker, call.responder, plan);
    }
    probe_stores_then_plan(call, &preview, plan);
}

/// Handles ListConfigResources: lists the resources that have settings, such as topics and brokers (KIP-1142).
/// Requires `DescribeConfigs` on the cluster.
pub(super) fn list_resources(call: RequestCall<'_>, request: &ListConfigResourcesRequest) {
    let Some((call, cluster)) = call.authorize_cluster(DescribeConfigs) else { return };
    let image = cluster.metadata().image();
    let response = list_config_resources(&image, request, call.responder.version());
    call.responder.send(&response);
}
