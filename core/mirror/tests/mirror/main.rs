//! The decisions of a mirror, between a model of a source and real replicas.

mod comparing;
mod copying;
mod following;
mod groups;
mod moving;
mod source;
mod world;
