//! Checks that every API has a fuzz target. The targets are in a separate workspace, which a normal build with
//! stable Rust does not compile, so a missing target would otherwise go unnoticed.

use highwater_protocol::API_TABLE;

const MANIFEST: &str = include_str!("../../fuzz/Cargo.toml");

/// Converts an API name to the name of its fuzz target: `JoinGroup` becomes `join_group`.
fn target_name(name: &str) -> String {
    let mut target = String::new();
    for (i, c) in name.char_indices() {
        if c.is_uppercase() && i > 0 {
            target.push('_');
        }
        target.extend(c.to_lowercase());
    }
    target
}

#[test]
fn every_request_decoder_has_a_fuzz_target() {
    for api in API_TABLE {
        let bin = format!("name = \"{}\"\npath = \"fuzz_targets/request.rs\"", target_name(api.key.name()));
        assert!(MANIFEST.contains(&bin), "fuzz/Cargo.toml lacks {}", api.key);
    }
}
