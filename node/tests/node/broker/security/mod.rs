//! Brokers with TLS, SASL and ACLs.

mod commands;
mod file_modes;
mod init_addresses;
mod logins;
mod nodes;
pub(crate) mod random_acls;
mod setting_effects;
mod web_ui;

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in:\n{text}");
}
