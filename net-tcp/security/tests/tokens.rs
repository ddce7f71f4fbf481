//! Tests token validation with the key set and token variants that real OAuth providers produce.

use base64::prelude::{BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use highwater_core::security::sasl::BearerValidator;
use highwater_core::time::Timestamp;
use highwater_security::JwksValidator;
use p521::ecdsa::signature::Signer;
use p521::ecdsa::{Signature, SigningKey};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair,
};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpListener;

const TOKEN: &str = include_str!("files/token.jwt");
const KEYS: &str = include_str!("files/jwks.json");

fn provider(url: &str) -> JwksValidator {
    let settings =
        [("sasl.oauthbearer.jwks.endpoint.url", url), ("sasl.oauthbearer.expected.audience", "kafka")];
    let settings = ConfigMap::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    JwksValidator::load(ListenerSettings::from_static_config(&settings, "")).unwrap()
}

fn validate_user(keys: &Value, token: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, keys.to_string()).unwrap();
    let checked =
        provider(&format!("file:{}", file.path().display())).verify(token.trim(), Timestamp(2_000_000));
    checked.map(|claims| claims.user).map_err(|rejection| rejection.to_string())
}

#[test]
fn modulus_may_have_a_sign_byte_and_padding() {
    let mut keys: Value = serde_json::from_str(KEYS).unwrap();
    let modulus = BASE64.decode(keys["keys"][0]["n"].as_str().unwrap()).unwrap();
    keys["keys"][0]["n"] = BASE64_URL_SAFE.encode([&[0], &modulus[..]].concat()).into();
    assert_eq!(validate_user(&keys, TOKEN).as_deref(), Ok("ada"));
}

#[test]
fn each_rsa_algorithm_verifies_only_its_own_signature() {
    let keys: Value = serde_json::from_str(KEYS).unwrap();
    let tokens = Vec::from_iter(include_str!("files/rsa-tokens.txt").lines());
    let users = Vec::from_iter(tokens.iter().map(|token| validate_user(&keys, token).unwrap()));
    assert_eq!(users, ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]);

    let (_, other_signature) = TOKEN.rsplit_once('.').unwrap();
    for token in tokens {
        let (message, _) = token.rsplit_once('.').unwrap();
        let error = validate_user(&keys, &format!("{message}.{other_signature}")).unwrap_err();
        assert_eq!(error, "the token's signature is wrong");
    }
}

#[test]
fn an_rsa_signature_with_padding_is_refused() {
    let keys: Value = serde_json::from_str(KEYS).unwrap();
    let error = validate_user(&keys, &format!("{}==", TOKEN.trim())).unwrap_err();
    assert_eq!(error, "the token's signature is wrong");
}

#[test]
fn es256_and_es384_verify_only_their_own_signatures() {
    let random = SystemRandom::new();
    for (name, curve, algorithm) in [
        ("ES256", "P-256", &ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ES384", "P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
    ] {
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap();
        let point = &key.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let keys =
            json!({ "keys": [{ "kty": "EC", "crv": curve, "x": BASE64.encode(x), "y": BASE64.encode(y) }] });
        let message = [json!({ "alg": name }), json!({ "sub": "ada", "aud": "kafka", "exp": 5000 })]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let validate = |signed: &str| {
            let signature = key.sign(&random, signed.as_bytes()).unwrap();
            validate_user(&keys, &format!("{message}.{}", BASE64.encode(signature)))
        };
        assert_eq!(validate(&message).as_deref(), Ok("ada"));
        assert_eq!(validate("another message").unwrap_err(), "the token's signature is wrong");
    }
}

#[test]
fn es512_is_accepted_without_a_key_id_and_crit_is_rejected() {
    let [old, current, foreign] =
        [1, 2, 3].map(|byte| SigningKey::from_slice(&[&[0; 65][..], &[byte]].concat()).unwrap());
    let public = |key: &SigningKey, id: &str| {
        let point = key.verifying_key().to_sec1_point(false);
        let (x, y) = point.as_bytes()[1..].split_at(66);
        json!({ "kty": "EC", "crv": "P-521", "kid": id, "x": BASE64.encode(x), "y": BASE64.encode(y) })
    };
    let keys = json!({ "keys": [public(&old, "old"), public(&current, "present")] });
    let validate = |key: &SigningKey, header: Value| {
        let claims = json!({ "sub": "jürgen", "aud": ["other", "kafka"], "exp": 5000 });
        let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature: Signature = key.sign(message.as_bytes());
        validate_user(&keys, &format!("{message}.{}", BASE64.encode(signature.to_bytes())))
            .unwrap_or_else(|error| error)
    };
    assert_eq!(validate(&current, json!({ "alg": "ES512", "kid": "present" })), "jürgen");
    assert_eq!(validate(&current, json!({ "alg": "ES512" })), "jürgen");
    assert_eq!(validate(&current, json!({ "alg": "ES512", "kid": "old" })), "the token's signature is wrong");
    assert_eq!(validate(&foreign, json!({ "alg": "ES512" })), "the token's signature is wrong");
    assert!(validate(&current, json!({ "alg": "ES256" })).contains("no such key"));
    assert!(validate(&current, json!({ "alg": "ES512", "crit": ["x"], "x": 1 })).contains("crit"));
}

#[test]
fn key_download_is_retried_if_the_provider_is_down_at_startup() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        for (status, body) in [("503 Starting", ""), ("200 OK", KEYS)] {
            let mut stream = listener.accept().unwrap().0;
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            write!(
                stream,
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
    });
    let jwks = provider(&url);
    assert!(!jwks.has_keys());
    std::thread::sleep(std::time::Duration::from_secs(1));
    jwks.refresh().unwrap();
    jwks.verify(TOKEN.trim(), Timestamp(2_000_000)).unwrap();
    server.join().unwrap();
}
