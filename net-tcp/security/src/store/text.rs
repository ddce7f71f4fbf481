//! Converts the key store and trust store in a client's settings to inline PEM text, for a process that cannot
//! read the store files.

use super::{CertificateStore, KEY_STORE, StoreSettingNames, TRUST_STORE};
use crate::error::CertificateStoreError;
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_core::config::ConfigMap;
use highwater_core::security::ListenerSettings;
use rustls::pki_types::PrivateKeyDer;

const LINE_BYTES: usize = 48;

/// Replaces the key store and the trust store in `settings` with unencrypted PEM text, and removes their
/// passwords. An error message names the setting and the file at fault.
pub fn inline_stores(settings: &mut ConfigMap) -> Result<(), CertificateStoreError> {
    let trusted = CertificateStore::load(ListenerSettings::from_static_config(settings, ""), &TRUST_STORE)?;
    let identity = CertificateStore::load(ListenerSettings::from_static_config(settings, ""), &KEY_STORE)?;
    settings.retain(|name, _| {
        !TRUST_STORE.contains(name) && !KEY_STORE.contains(name) && name != "ssl.key.password"
    });
    if let Some(store) = trusted {
        settings.insert("ssl.truststore.certificates".to_owned(), certificates_to_pem(&store));
    }
    if let Some(store) = identity {
        settings.insert("ssl.keystore.certificate.chain".to_owned(), certificates_to_pem(&store));
        settings.insert("ssl.keystore.key".to_owned(), store.keys.iter().map(key_to_pem).collect());
    }
    Ok(())
}

impl StoreSettingNames {
    fn contains(&self, name: &str) -> bool {
        self.texts
            .iter()
            .chain(self.files)
            .chain([&self.password, &self.format])
            .any(|setting| *setting == name)
    }
}

fn certificates_to_pem(store: &CertificateStore) -> String {
    store.certificates.iter().map(|der| pem_block("CERTIFICATE", der)).collect()
}

fn key_to_pem(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    pem_block(label, key.secret_der())
}

fn pem_block(label: &str, der: &[u8]) -> String {
    let lines = Vec::from_iter(der.chunks(LINE_BYTES).map(|line| BASE64_STANDARD.encode(line)));
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
