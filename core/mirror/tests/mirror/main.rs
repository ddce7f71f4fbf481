//! Tests of the mirror's decision logic, with a model of the source cluster and real replicas in the target.

mod acl_histories;
mod comparing;
mod copying;
mod fixture;
mod following;
mod groups;
mod history;
mod moving;
mod registries;
mod source;
mod stages;
