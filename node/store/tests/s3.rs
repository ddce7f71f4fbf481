//! Tests the bucket client against a real S3 server on loopback. `.ci/object-store` starts the server and sets
//! the environment variables.
//!
//! With `STORE_SCHEME=az`, the contract tests run against an Azure emulator, and the same variables hold its
//! account and key.

#[path = "store/contract.rs"]
mod contract;

use contract::wait;
use highwater_core::config::StoreSettings;
use highwater_tier::store::StoreErrorKind;

fn settings() -> StoreSettings {
    let variable = |name| std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
    let endpoint = variable("AWS_ENDPOINT_URL");
    assert!(endpoint.starts_with("http://127.0.0.1:"), "tests talk only to loopback");
    let scheme = std::env::var("STORE_SCHEME").unwrap_or_else(|_| "s3".to_owned());
    StoreSettings {
        url: format!("{scheme}://{}/contract ü+{}", variable("S3_BUCKET"), std::process::id()),
        endpoint: Some(endpoint),
        access_key_id: Some(variable("AWS_ACCESS_KEY_ID")),
        secret_access_key: Some(variable("AWS_SECRET_ACCESS_KEY")),
        ..StoreSettings::default()
    }
}

#[test]
fn server_satisfies_the_store_contract() {
    contract::check(&*highwater_store::open(&settings()).expect("the settings are valid"));
}

#[test]
fn error_identifies_a_wrong_key_or_bucket() {
    for (settings, expected) in [
        (
            StoreSettings { access_key_id: Some("nobody".into()), ..settings() },
            "does not know the access key",
        ),
        (
            StoreSettings { secret_access_key: Some("hunter2".into()), ..settings() },
            "the secret key is wrong",
        ),
        (StoreSettings { url: "s3://no-such-bucket".into(), ..settings() }, "has no bucket no-such-bucket"),
    ] {
        let store = highwater_store::open(&settings).expect("only the server can detect the wrong setting");
        let error = wait(store.list("claims/", None)).expect_err("a setting is wrong");
        assert_eq!(error.kind, StoreErrorKind::Rejected, "{error}");
        assert!(error.message.contains(expected) && !error.message.contains("hunter2"), "{error}");
    }
}
