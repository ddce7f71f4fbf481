//! Loads key stores and trust stores in JKS, PKCS12 and PEM format. The format is detected from the content, as
//! Java does for JKS and PKCS12.

mod ec_key;
mod jks;
mod pem;
mod text;

pub use text::inline_stores;

use crate::certificate::parse;
use crate::error::{CertificateStoreError, StoreContentError};
use crate::{ascii_text, read_store};
use highwater_core::security::ListenerSettings;
use p12_keystore::Pkcs12Archive;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// The names of the settings that configure a key store or a trust store. Includes both Java's names and
/// librdkafka's, which clients may use.
pub(crate) struct StoreSettingNames {
    texts: &'static [&'static str],
    files: &'static [&'static str],
    password: &'static str,
    format: &'static str,
}

pub(crate) const KEY_STORE: StoreSettingNames = StoreSettingNames {
    texts: &["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.pem", "ssl.certificate.pem"],
    files: &["ssl.keystore.location", "ssl.key.location", "ssl.certificate.location"],
    password: "ssl.keystore.password",
    format: "ssl.keystore.type",
};

pub(crate) const TRUST_STORE: StoreSettingNames = StoreSettingNames {
    texts: &["ssl.truststore.certificates", "ssl.ca.pem"],
    files: &["ssl.truststore.location", "ssl.ca.location"],
    password: "ssl.truststore.password",
    format: "ssl.truststore.type",
};

/// A store or key password, with the name of the setting that supplies it, for error messages.
#[derive(Clone, Copy)]
struct PasswordSetting<'a> {
    setting: &'a str,
    text: &'a str,
}

impl<'a> PasswordSetting<'a> {
    fn from_settings(settings: ListenerSettings<'a>, name: &'a str) -> Self {
        let (setting, text) = settings.find(name).unwrap_or((name, ""));
        Self { setting, text }
    }

    /// Returns the error for a `subject`, such as "the store", that this password does not open.
    fn rejection(self, subject: &'static str) -> StoreContentError {
        let setting = self.setting.to_owned();
        match self.text.is_empty() {
            true => StoreContentError::MissingPassword { subject, setting },
            false => StoreContentError::WrongPassword { subject, setting },
        }
    }
}

/// The private keys and certificates of a key store or trust store, merged from all settings that configure it.
#[derive(Default)]
pub(crate) struct CertificateStore {
    /// The settings and files from which the store was loaded, for error messages.
    pub(crate) origin: String,
    keys: Vec<PrivateKeyDer<'static>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

impl CertificateStore {
    /// Loads the store that the settings in `names` configure. Returns `None` if none of them specifies a file
    /// or PEM text.
    pub(crate) fn load(
        settings: ListenerSettings<'_>,
        names: &StoreSettingNames,
    ) -> Result<Option<Self>, CertificateStoreError> {
        let is_known = |format: &str| ["JKS", "PKCS12", "PEM"].contains(&&*format.to_uppercase());
        if let Some((setting, format)) = settings.find(names.format).filter(|(_, format)| !is_known(format)) {
            return Err(CertificateStoreError::UnknownType {
                setting: setting.to_owned(),
                format: format.to_owned(),
            });
        }
        let store_password = PasswordSetting::from_settings(settings, names.password);
        let key_password = (names.password == KEY_STORE.password)
            .then(|| PasswordSetting::from_settings(settings, "ssl.key.password"));
        let all = names.texts.iter().chain(names.files).filter_map(|name| settings.find(name));
        let mut sources = Vec::from_iter(all.filter(|(_, value)| !value.is_empty()));
        // In librdkafka, "probe" selects the system's trust store, which is also the default here.
        sources.retain(|source| *source != ("ssl.ca.location", "probe"));
        // A listener's own store overrides the common one, even if one is a file and the other is inline text.
        if sources.iter().any(|(setting, _)| setting.starts_with("listener.")) {
            sources.retain(|(setting, _)| setting.starts_with("listener."));
        }
        let (mut store, mut origins) = (Self::default(), Vec::new());
        for (setting, value) in sources {
            let (origin, bytes) = match setting.ends_with(".location") {
                true if value.contains(pem::BEGIN) => {
                    return Err(CertificateStoreError::PemAsPath {
                        setting: setting.to_owned(),
                        text_setting: names.texts[0],
                    });
                }
                true => (format!("{setting}={value}"), read_store(value)),
                false => (setting.to_owned(), Ok(value.into())),
            };
            bytes
                .map_err(StoreContentError::File)
                .and_then(|bytes| store.read(&bytes, store_password, key_password))
                .map_err(|source| CertificateStoreError::Content { origin: origin.clone(), source })?;
            origins.push(origin);
        }
        store.origin = origins.join(", ");
        if !origins.is_empty() && store.certificates.is_empty() {
            return Err(CertificateStoreError::Content {
                origin: store.origin,
                source: StoreContentError::NoCertificate,
            });
        }
        Ok((!origins.is_empty()).then_some(store))
    }

    /// Detects the format of `bytes`, and adds its certificates and private keys to the store. If
    /// `key_password` is `None`, as for a trust store, private keys in JKS and PEM are skipped.
    fn read(
        &mut self,
        bytes: &[u8],
        store_password: PasswordSetting<'_>,
        key_password: Option<PasswordSetting<'_>>,
    ) -> Result<(), StoreContentError> {
        const DER_SEQUENCE: u8 = 0x30;
        let text = ascii_text(bytes);
        if bytes.starts_with(&jks::MAGIC) {
            jks::read(self, bytes, store_password, key_password)?;
        } else if text.contains(pem::BEGIN) {
            pem::read(self, &text, key_password)?;
        } else if parse(bytes).is_ok() {
            self.certificates.push(bytes.to_vec().into());
        } else if bytes.starts_with(&[DER_SEQUENCE]) {
            self.read_pkcs12(bytes, store_password.text).map_err(|error| match error {
                p12_keystore::error::Error::MacError(_) => store_password.rejection("the store"),
                error => StoreContentError::DamagedPkcs12(Box::new(error)),
            })?;
        } else {
            return Err(StoreContentError::UnknownFormat);
        }
        for certificate in &self.certificates {
            parse(certificate)?;
        }
        Ok(())
    }

    fn read_pkcs12(&mut self, bytes: &[u8], password: &str) -> p12_keystore::Result<()> {
        let archive = Pkcs12Archive::from_pkcs12(bytes, password)?;
        self.keys
            .extend(archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())));
        self.certificates.extend(archive.certs.iter().map(|bag| bag.cert.as_der().to_vec().into()));
        Ok(())
    }

    /// Returns the key store's private key with its certificate chain, leaf first. The store may list the
    /// certificates in any order. Fails unless the store has exactly one private key, of a supported type, and
    /// a certificate for that key.
    pub(crate) fn identity(&self) -> Result<CertifiedKey, StoreContentError> {
        let key = match &self.keys[..] {
            [key] => any_supported_type(key)
                .ok()
                .or_else(|| ec_key::with_public_key(key, &self.certificates))
                .ok_or(StoreContentError::UnsupportedKey)?,
            [] => return Err(StoreContentError::NoKey),
            keys => return Err(StoreContentError::SeveralKeys(keys.len())),
        };
        let mut rest =
            Vec::from_iter(self.certificates.iter().filter_map(|der| Some((der, parse(der).ok()?))));
        // The store may contain both a renewed certificate and the expired one. Prefer the valid one.
        rest.sort_by_key(|(_, parsed)| !parsed.validity().is_valid());
        let mut next =
            rest.iter().position(|(_, parsed)| key.public_key().as_deref() == Some(parsed.public_key().raw));
        let mut chain = Vec::new();
        while let Some((der, last)) = next.map(|index| rest.remove(index)) {
            chain.push(der.clone());
            next = rest
                .iter()
                .position(|(_, other)| other.subject() == last.issuer() && last.subject() != last.issuer());
        }
        if chain.is_empty() {
            return Err(StoreContentError::NoCertificateForKey);
        }
        Ok(CertifiedKey::new(chain, key))
    }
}
