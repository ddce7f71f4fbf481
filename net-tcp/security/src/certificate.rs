//! Parses X.509 certificates, and formats their names, hosts and validity for principals and error messages.

use crate::error::DamagedCertificate;
use highwater_core::security::quoted;
use std::net::IpAddr;
use x509_parser::asn1_rs::{Class, Tag, ToDer};
use x509_parser::prelude::{
    ASN1Time, AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name, X509Version,
};

/// The OID and keyword of each attribute type that RFC 2253 writes by keyword in a distinguished name.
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

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, DamagedCertificate> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|error| DamagedCertificate(Box::new(error.into())))
}

/// Formats a distinguished name as Java does (RFC 2253). The principals in existing Kafka ACLs use this format.
pub(crate) fn distinguished_name(name: &X509Name<'_>) -> String {
    let mut parts =
        Vec::from_iter(name.iter().map(|part| Vec::from_iter(part.iter().map(format_attribute)).join("+")));
    parts.reverse();
    parts.join(",")
}

fn format_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    match (KEYWORDS.iter().find(|(known, _)| *known == oid), attribute_text(attribute)) {
        (Some((_, short_name)), Some(text)) => format!("{short_name}={}", escape_value(&text)),
        (keyword, _) => {
            let der = attribute.attr_value().to_der_vec().unwrap_or_default();
            format!(
                "{}=#{}",
                keyword.map_or(oid.as_str(), |(_, short_name)| short_name),
                String::from_iter(der.iter().map(|byte| format!("{byte:02x}")))
            )
        }
    }
}

/// Decodes an attribute value as Java's `X500Principal` does. Returns `None` for types that Java writes in
/// hexadecimal, such as UniversalString.
///
/// Older Java releases decode all string types as UTF-8 and replace invalid bytes, which maps different names
/// to the same principal. This function therefore also returns `None` for a value that is invalid in its
/// declared encoding.
fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    if value.class() != Class::Universal {
        return None;
    }
    match value.tag() {
        Tag::Utf8String => str::from_utf8(value.data).ok().map(str::to_owned),
        Tag::PrintableString | Tag::T61String | Tag::Ia5String | Tag::GeneralString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn escape_value(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::with_capacity(text.len());
    for (index, c) in text.char_indices() {
        if c == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(c) || !inner.contains(&index) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Formats a distinguished name, quoted, for an error message. The name may come from an unauthenticated peer,
/// so a very long name is replaced by its length.
pub(crate) fn display_name(name: &X509Name<'_>) -> String {
    const NAME_BYTES_MAX: usize = 1024;
    match name.as_raw().len() {
        ..=NAME_BYTES_MAX => quoted(&distinguished_name(name)),
        bytes => format!("(a name of {bytes} bytes)"),
    }
}

/// Describes a DER certificate for error messages, for example `"CN=ada" of issuer "CN=authority"`.
pub(crate) fn describe_certificate(der: &[u8]) -> String {
    parse(der).map_or_else(
        |_| "that cannot be read".to_owned(),
        |parsed| format!("{} of issuer {}", display_name(parsed.subject()), display_name(parsed.issuer())),
    )
}

/// Returns the DNS names and IP addresses in a certificate's subjectAltName extension.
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

/// Whether the certificate's common name matches `host`. As in Java and OpenSSL, the common name applies only
/// if subjectAltName has no DNS name, and never matches an IP address.
pub(crate) fn has_common_name(parsed: &X509Certificate<'_>, host: &str) -> bool {
    let is_dns_name = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
    let has_dns_names = match parsed.subject_alternative_name() {
        Ok(names) => names.is_some_and(|names| names.value.general_names.iter().any(is_dns_name)),
        Err(_) => true,
    };
    if has_dns_names || host.parse::<IpAddr>().is_ok() {
        return false;
    }
    let Some(name) = parsed.subject().iter_common_name().last().and_then(attribute_text) else {
        return false;
    };
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, host_domain))) => domain.eq_ignore_ascii_case(host_domain),
        _ => name.eq_ignore_ascii_case(host),
    }
}

/// Whether a certificate is a CA, that is, may issue other certificates. A trust store entry that is not a CA
/// is trusted only when a peer presents that very certificate.
pub(crate) fn is_authority(parsed: &X509Certificate<'_>) -> bool {
    // Version 1 has no CA flag. Both old root certificates and client certificates use it, but only roots are
    // self-issued.
    if parsed.version() == X509Version::V1 {
        return parsed.subject().as_raw() == parsed.issuer().as_raw();
    }
    let may_sign =
        parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    parsed.is_ca() && may_sign
}

pub(crate) fn format_time(time: ASN1Time) -> String {
    jiff::Timestamp::from_second(time.timestamp()).map_or_else(|_| time.to_string(), |time| time.to_string())
}

/// Returns an error message if the certificate has expired or is not valid yet, and `None` if it is valid now.
pub(crate) fn validity_error(parsed: &X509Certificate<'_>) -> Option<String> {
    let (now, validity) = (ASN1Time::now(), parsed.validity());
    if validity.not_after < now {
        return Some(format!("it expired at {}", format_time(validity.not_after)));
    }
    (now < validity.not_before)
        .then(|| format!("it is not valid before {}", format_time(validity.not_before)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a distinguished name whose only attribute is a common name with the ASN.1 type `tag` and the
    /// bytes `value`.
    fn format_common_name(tag: u8, value: &[u8]) -> String {
        let wrap = |tag: u8, bytes: &[u8]| [&[tag, u8::try_from(bytes.len()).unwrap()], bytes].concat();
        let attribute = [wrap(0x06, &[0x55, 4, 3]), wrap(tag, value)].concat();
        let der = wrap(0x30, &wrap(0x31, &wrap(0x30, &attribute)));
        distinguished_name(&X509Name::from_der(&der).unwrap().1)
    }

    #[test]
    fn every_string_type_is_formatted_as_in_java() {
        for (kind, tag, value, name) in [
            ("UTF8String", 0x0c, "o_é".as_bytes(), "CN=o_é"),
            ("PrintableString", 0x13, b"o_s", "CN=o_s"),
            ("T61String", 0x14, b"o_\xe9", "CN=o_é"),
            ("IA5String", 0x16, b"o@s", "CN=o@s"),
            ("GeneralString", 0x1b, b"o_s", "CN=o_s"),
            ("BMPString", 0x1e, b"\0o\0,\x20\xac", "CN=o\\,€"),
            ("UniversalString", 0x1c, b"\0\0\0o", "CN=#1c040000006f"),
            ("NumericString", 0x12, b"12", "CN=#12023132"),
            ("VisibleString", 0x1a, b"o", "CN=#1a016f"),
            ("a zero inside", 0x0c, b"o\0p", "CN=o\\00p"),
            ("blanks at the ends", 0x0c, b"\r o o ", "CN=\\\r\\ o o\\ "),
            ("no UTF-8", 0x0c, b"o\xff", "CN=#0c026fff"),
            ("half a character", 0x1e, b"\0o\0", "CN=#1e03006f00"),
        ] {
            assert_eq!(format_common_name(tag, value), name, "{kind}");
        }
    }
}
