//! The way from a node to the source of a mirror.

use highwater_broker::mirrors::SourceDial;
use highwater_core::config::ConfigMap;
use highwater_security::SecureDial;

/// Connects as a client's settings say. They come from whoever may create a mirror, who must not make a node read its files.
pub fn open_source(settings: &ConfigMap) -> Result<SourceDial, String> {
    let is_file = |name: &str, value: &str| {
        let is_url = ["http://", "https://"].iter().any(|scheme| value.trim().starts_with(scheme));
        name.ends_with(".location") || (name.ends_with(".url") && !is_url)
    };
    if let Some((name, _)) = settings.iter().find(|(name, value)| is_file(name, value)) {
        return Err(format!(
            "{name} names a file, and nodes take keys and certificates for a mirror only as PEM text"
        ));
    }
    SecureDial::of(settings).map(SourceDial::new)
}
