//! Input as people bring it: files of other systems, the words of other tools, variables of container images.

pub(crate) mod harness;

mod administration;
mod codecs;
mod consuming;
mod deleting;
mod dry_runs;
mod dumps;
mod groups;
mod habits;
mod mirrored_schemas;
mod naming;
mod object_store;
mod records;
mod schema_import;
mod schemas;
mod settings;
mod testing;
mod testing_access;
mod times;
