//! Items of `highwater-test` that no earlier folder names.

use highwater_test::{Cluster, Error, Fault, Selector, Setup, World};

fn cluster_rest_proxy(it: &Cluster) -> &str {
    Cluster::rest_proxy(it)
}

fn setup_shape(it: Setup) {
    let Setup { spare, only, .. } = it;
    let _: Vec<Selector> = spare;
    let _: Vec<Selector> = only;
}

has_traits!(Selector: Clone + std::fmt::Debug + Eq + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display + std::str::FromStr<Err = Error> + TryFrom<String> + Send + Sync);

fn selector_service() -> Selector {
    Selector::service()
}

fn fault_shape(it: Fault) {
    let Fault { established, .. } = it;
    let _: bool = established;
}

fn world_spare(it: &World, requests: Selector) {
    World::spare(it, requests);
}

fn world_only(it: &World, requests: Selector) {
    World::only(it, requests);
}
