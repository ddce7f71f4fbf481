//! The name and colour by which people distinguish this cluster's web UI from others.

use highwater_broker::node::Node;
use highwater_core::config::BROKER;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct ClusterIdentity {
    /// `highwater.cluster.name`
    name: Option<String>,
    /// `highwater.cluster.color`
    color: Option<String>,
    id: Option<String>,
}

impl ClusterIdentity {
    pub(super) fn of(node: &Node) -> Self {
        let image = node.image();
        let layers = image.layers(node.id(), node.view().static_config());
        let setting = |name| {
            let value = layers.broker(BROKER.definition(name)?).text?;
            Some(value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        Self {
            name: setting("highwater.cluster.name"),
            color: setting("highwater.cluster.color"),
            id: image.cluster_id().map(str::to_owned),
        }
    }

    /// Keeps only what the operator has chosen to display, because the login form needs no authentication.
    pub(super) fn for_login_form(self) -> Self {
        Self { id: None, ..self }
    }
}
