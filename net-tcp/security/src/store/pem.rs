//! Reads keys and certificates from PEM text. PEM embedded in a `.properties` file loses its line breaks, so
//! strict parsers reject it.

use super::{CertificateStore, PasswordSetting};
use crate::error::StoreContentError;
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::PrivateKeyDer;
use yasna::models::ObjectIdentifier;
use yasna::{Tag, construct_der};

pub(super) const BEGIN: &str = "-----BEGIN";

pub(super) fn read(
    store: &mut CertificateStore,
    text: &str,
    key_password: Option<PasswordSetting<'_>>,
) -> Result<(), StoreContentError> {
    for block in text.split(BEGIN).skip(1) {
        let parts = block.split_once("-----END").and_then(|(block, _)| block.split_once("-----"));
        let (label, body) = parts.ok_or(StoreContentError::UnclosedPem)?;
        let der = || {
            let digits: String = body.replace("\\n", "").split_whitespace().collect();
            BASE64_STANDARD.decode(digits).map_err(|_| StoreContentError::DamagedPem)
        };
        match (String::from_iter(label.split_whitespace()).as_str(), key_password) {
            ("CERTIFICATE" | "X509CERTIFICATE", _) => store.certificates.push(der()?.into()),
            (_, Some(_)) if body.contains("DEK-Info") => {
                return Err(StoreContentError::LegacyEncryption);
            }
            ("PRIVATEKEY" | "RSAPRIVATEKEY" | "ECPRIVATEKEY", Some(_)) => {
                store.keys.push(PrivateKeyDer::try_from(der()?).map_err(StoreContentError::DamagedKey)?);
            }
            ("ENCRYPTEDPRIVATEKEY", Some(password)) => {
                store.read_pkcs12(&wrap_in_pkcs12(&der()?), password.text).map_err(|error| {
                    if is_unknown_encryption(&error) {
                        StoreContentError::UnknownEncryption(Box::new(error))
                    } else {
                        password.rejection("the private key")
                    }
                })?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether `error` means that the key's encryption scheme is unsupported, as opposed to the password being
/// wrong.
fn is_unknown_encryption(error: &p12_keystore::error::Error) -> bool {
    use p12_keystore::error::Error;
    match error {
        Error::UnsupportedEncryptionScheme | Error::InvalidParameters => true,
        Error::DerError(error) => matches!(error.kind(), pkcs5::der::ErrorKind::OidUnknown { .. }),
        _ => false,
    }
}

/// Wraps an encrypted PKCS #8 key in a PKCS12 archive (RFC 7292), because the PKCS12 parser supports both
/// OpenSSL's encryption and Java's older scheme.
fn wrap_in_pkcs12(key: &[u8]) -> Vec<u8> {
    const DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 1];
    const SHROUDED_KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 2];
    const VERSION: u8 = 3;
    let sequence = |items: &[Vec<u8>]| {
        construct_der(|out| {
            out.write_sequence(|out| items.iter().for_each(|item| out.next().write_der(item)));
        })
    };
    let typed = |oid, content: &[u8]| {
        sequence(&[
            construct_der(|out| out.write_oid(&ObjectIdentifier::from_slice(oid))),
            construct_der(|out| out.write_tagged(Tag::context(0), |out| out.write_der(content))),
        ])
    };
    let data = |content_item| typed(DATA, &construct_der(|out| out.write_bytes(&sequence(&[content_item]))));
    sequence(&[construct_der(|out| out.write_u8(VERSION)), data(data(typed(SHROUDED_KEY_BAG, key)))])
}
