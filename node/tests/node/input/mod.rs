//! Real-world input: files from other systems, the flags of other tools, and the variables of container images.

pub(crate) mod harness;

mod administration;
mod codecs;
mod consuming;
mod damaged_registries;
mod deleting;
mod dry_runs;
mod dumps;
mod groups;
mod interruptions;
mod mirrored_schemas;
mod naming;
mod object_store;
mod other_tools;
mod records;
mod schema_import;
mod schemas;
mod settings;
mod testing;
mod testing_access;
mod testing_errors;
mod testing_reports;
mod times;
