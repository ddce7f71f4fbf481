//! Finds the certificate whose expiry ends the validity of a chain.

use crate::certificate::parse;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{ASN1Time, X509Certificate};

/// The maximum number of issuers that the search follows through a trust store, whose entries may form a cycle.
const TRUSTED_ISSUERS_MAX: usize = 8;

type ParsedCertificate<'a> = (&'a CertificateDer<'static>, X509Certificate<'a>);

/// Returns the first certificate to expire, among an endpoint's `chain` and its issuers in `trusted`. Unrelated
/// entries of the trust store do not count, because a system's store usually contains expired ones.
pub(crate) fn first_to_expire<'a>(
    chain: &'a [CertificateDer<'static>],
    trusted: &'a [CertificateDer<'static>],
) -> Option<(&'a CertificateDer<'static>, ASN1Time)> {
    let mut path = parse_all(chain);
    let trusted = parse_all(trusted);
    // Peers take a root from their trust store, and ignore its copy at the end of the chain.
    if let [_, .., (_, last)] = &path[..]
        && last.issuer() == last.subject()
        && trusted.iter().any(|(_, root)| root.subject() == last.subject())
    {
        path.pop();
    }
    for _ in 0..TRUSTED_ISSUERS_MAX {
        let (_, last) = path.last()?;
        let is_root = last.issuer() == last.subject();
        if is_root {
            break;
        }
        // A renewed authority may stand beside its predecessor, and peers accept either.
        let issuers = trusted.iter().filter(|(_, candidate)| candidate.subject() == last.issuer());
        let Some(issuer) = issuers.max_by_key(|(_, issuer)| issuer.validity().not_after.timestamp()) else {
            break;
        };
        path.push(issuer.clone());
    }
    let expiries = path.iter().map(|(der, parsed)| (*der, parsed.validity().not_after));
    expiries.min_by_key(|(_, expiry)| expiry.timestamp())
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'static>]) -> Vec<ParsedCertificate<'a>> {
    certificates.iter().filter_map(|der| Some((der, parse(der).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    fn certificate(subject: &str, issuer: &str, expiry_year: i32) -> CertificateDer<'static> {
        let params = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(expiry_year, 1, 1);
            params
        };
        let issuer = Issuer::new(params(issuer), KeyPair::generate().unwrap());
        params(subject).signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().der().clone()
    }

    fn expiry_year(chain: &[CertificateDer<'static>], trusted: &[CertificateDer<'static>]) -> i32 {
        first_to_expire(chain, trusted).unwrap().1.to_datetime().year()
    }

    #[test]
    fn an_issuer_in_the_chain_or_in_the_trust_store_limits_the_validity() {
        let chain = [certificate("broker", "intermediate", 2040), certificate("intermediate", "root", 2035)];
        assert_eq!(expiry_year(&chain[..1], &[]), 2040);
        assert_eq!(expiry_year(&chain, &[]), 2035);
        assert_eq!(expiry_year(&chain, &[certificate("root", "root", 2030)]), 2030);
    }

    #[test]
    fn unrelated_and_renewed_authorities_do_not_limit_the_validity() {
        let trusted = [
            certificate("other", "other", 2020),
            certificate("root", "root", 2030),
            certificate("root", "root", 2045),
        ];
        assert_eq!(expiry_year(&[certificate("broker", "root", 2040)], &trusted), 2040);
        let with_old_root = [certificate("broker", "root", 2040), certificate("root", "root", 2020)];
        assert_eq!(expiry_year(&with_old_root, &trusted), 2040);
        assert_eq!(expiry_year(&with_old_root, &[]), 2020);
    }

    #[test]
    fn authorities_that_issue_each_other_end_the_search() {
        let trusted = [certificate("a", "b", 2036), certificate("b", "a", 2033)];
        assert_eq!(expiry_year(&[certificate("broker", "a", 2040)], &trusted), 2033);
    }
}
