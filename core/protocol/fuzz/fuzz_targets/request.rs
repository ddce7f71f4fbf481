//! Fuzzes the request body of the API after which the binary is named. The first byte of the input selects the
//! version. A decoded request must survive encoding and decoding unchanged. The comparison uses the encoded
//! bytes, because two NaN quota values are not equal.
#![no_main]

use bytes::Bytes;
use highwater_protocol::messages::*;
use highwater_protocol::{ApiKey, Request};
use libfuzzer_sys::fuzz_target;

/// Returns whether this binary fuzzes the API `key`. For example, the binary `join_group` fuzzes `JoinGroup`.
fn is_fuzzed(key: ApiKey) -> bool {
    key.name().to_lowercase() == env!("CARGO_BIN_NAME").replace('_', "")
}

fn check<R: Request>(version: u8, body: &Bytes) {
    let versions: Vec<i16> = R::VERSIONS.iter().collect();
    let version = versions[usize::from(version) % versions.len()];
    if let Ok(message) = R::from_bytes(body, version) {
        let write =
            |message: R| message.to_bytes(version).expect("a decoded request can be encoded in the same version");
        let once = write(message);
        let twice = write(R::from_bytes(&once, version).expect("an encoded request can be decoded"));
        assert_eq!(once, twice);
    }
}

macro_rules! checks {
    (
        served { $($name:ident($request:ident -> $body:ident, $response:ident),)* }
        declared { $($other:ident($other_request:ident, $other_response:ident),)* }
    ) => {
        fn check_fuzzed(version: u8, body: &Bytes) {
            $(if is_fuzzed(ApiKey::$name) { return check::<$request>(version, body); })*
            $(if is_fuzzed(ApiKey::$other) { return check::<$other_request>(version, body); })*
            panic!("no API is named {}", env!("CARGO_BIN_NAME"));
        }
    };
}

highwater_protocol::for_each_api!(checks);

fuzz_target!(|data: &[u8]| {
    if let Some((version, body)) = data.split_first() {
        check_fuzzed(*version, &Bytes::copy_from_slice(body));
    }
});
