//! The decisions of a mirror, between a model of a source and real replicas.

mod copying;
mod following;
mod moving;
mod source;
mod world;
