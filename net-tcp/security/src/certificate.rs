//! What a certificate says, in words.

use highwater_core::security::quoted;
use std::net::IpAddr;
use x509_parser::asn1_rs::ToDer;
use x509_parser::prelude::{
    ASN1Time, AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name, X509Version,
};

/// The attributes that RFC 2253 has a word for.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|_| "a certificate is damaged".to_owned())
}

/// A distinguished name as Java writes it (RFC 2253). The ACLs of Kafka's users have this form.
pub(crate) fn distinguished(name: &X509Name<'_>) -> String {
    let mut parts =
        Vec::from_iter(name.iter().map(|part| Vec::from_iter(part.iter().map(attribute)).join("+")));
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    match (KEYWORDS.iter().find(|(known, _)| *known == oid), attribute.as_str()) {
        (Some((_, word)), Ok(text)) => format!("{word}={}", escaped(text)),
        (keyword, _) => {
            let der = attribute.attr_value().to_der_vec().unwrap_or_default();
            format!(
                "{}=#{}",
                keyword.map_or(oid.as_str(), |(_, word)| word),
                String::from_iter(der.iter().map(|byte| format!("{byte:02x}")))
            )
        }
    }
}

fn escaped(text: &str) -> String {
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let needs_escape = |at, c| ",=+<>#;\"\\".contains(c) || !inner.contains(&at);
    text.char_indices()
        .flat_map(|(at, c)| needs_escape(at, c).then_some('\\').into_iter().chain([c]))
        .collect()
}

/// `"CN=ada" of issuer "CN=authority"`
pub(crate) fn title(der: &[u8]) -> String {
    parse(der).map_or_else(
        |_| "that cannot be read".to_owned(),
        |parsed| {
            format!(
                "{} of issuer {}",
                quoted(&distinguished(parsed.subject())),
                quoted(&distinguished(parsed.issuer()))
            )
        },
    )
}

/// The host names and addresses that it is for.
pub(crate) fn hosts(parsed: &X509Certificate<'_>) -> Vec<String> {
    let names = parsed
        .subject_alternative_name()
        .ok()
        .flatten()
        .into_iter()
        .flat_map(|names| &names.value.general_names);
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    };
    names.filter_map(host).collect()
}

/// Whether the common name is this host. As in Java and OpenSSL, it counts only if subjectAltName has no DNS name, and
/// never for an IP address.
pub(crate) fn has_common_name(parsed: &X509Certificate<'_>, host: &str) -> bool {
    let is_dns_name = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
    let has_dns_names = match parsed.subject_alternative_name() {
        Ok(names) => names.is_some_and(|names| names.value.general_names.iter().any(is_dns_name)),
        Err(_) => true,
    };
    if has_dns_names || host.parse::<IpAddr>().is_ok() {
        return false;
    }
    let Some(Ok(name)) = parsed.subject().iter_common_name().last().map(|name| name.as_str()) else {
        return false;
    };
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, of_host))) => domain.eq_ignore_ascii_case(of_host),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Whether a certificate in a trust store may issue others. Any other entry stands for itself alone.
pub(crate) fn is_authority(parsed: &X509Certificate<'_>) -> bool {
    // Version 1 has no way to say it. Old roots have it, and so have clients' certificates, which another has signed.
    if parsed.version() == X509Version::V1 {
        return parsed.subject().as_raw() == parsed.issuer().as_raw();
    }
    let may_sign =
        parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    parsed.is_ca() && may_sign
}

pub(crate) fn date(time: ASN1Time) -> String {
    jiff::Timestamp::from_second(time.timestamp()).map_or_else(|_| time.to_string(), |time| time.to_string())
}

/// Why it is not valid at this time, if so.
pub(crate) fn untimely(parsed: &X509Certificate<'_>) -> Option<String> {
    let (now, validity) = (ASN1Time::now(), parsed.validity());
    if validity.not_after < now {
        return Some(format!("it expired at {}", date(validity.not_after)));
    }
    (now < validity.not_before).then(|| format!("it is not valid before {}", date(validity.not_before)))
}
