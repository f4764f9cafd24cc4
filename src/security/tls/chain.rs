//! Finds the certificate with which a chain expires. Nothing here checks a signature.

use rustls::pki_types::CertificateDer;

use super::TlsError;
use super::certificate::{Purpose, Summary, has_issuer};
use super::store::certificates_in;
use crate::stream::{self, Stream};

/// A certificate, followed by any certificates that may have signed it. A list of CAs has the same form.
#[derive(Debug, Clone, Default)]
pub struct Chain(Vec<CertificateDer<'static>>);

impl Chain {
    pub fn of_pem(text: &str) -> Result<Self, TlsError> {
        certificates_in(text).map(Self)
    }

    /// What the other side of a connection has presented. It is empty without TLS.
    pub fn of_peer(stream: &Stream) -> Self {
        let stream::Tls(stream) = stream else { return Self::default() };
        Self(stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec())
    }

    /// The certificate that expires first on the path from the first certificate to one of `authorities`.
    /// That CA counts too, because programs in Go refuse an expired CA. `None` if the chain is empty or
    /// cannot be parsed.
    pub fn first_to_expire(&self, authorities: &Self) -> Option<Summary> {
        let mut path = vec![self.0.first()?];
        while let Some(&last) = path.last()
            && !authorities.0.contains(last)
        {
            let issuer = authorities.issuer_of(last).or_else(|| self.issuer_of(last));
            let Some(issuer) = issuer.filter(|issuer| !path.contains(issuer)) else { break };
            path.push(issuer);
        }
        path.into_iter().filter_map(summary).min_by_key(|one| one.expires_ms)
    }

    /// Of several issuers with the same name, returns the issuer that expires last.
    fn issuer_of(&self, certificate: &CertificateDer<'_>) -> Option<&CertificateDer<'static>> {
        let issuers = self.0.iter().filter(|other| has_issuer(certificate, other));
        issuers.max_by_key(|issuer| summary(issuer).map(|issuer| issuer.expires_ms))
    }
}

/// Describes one certificate without its issuers.
fn summary(certificate: &CertificateDer<'_>) -> Option<Summary> {
    Summary::of(std::slice::from_ref(certificate), Purpose::Server)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::*;

    /// A certificate of `name` that names `issuer`, and expires in `year`.
    fn certificate(name: &str, issuer: &str, year: i32) -> String {
        let named = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params
        };
        let issuer = Issuer::new(named(issuer), KeyPair::generate().unwrap());
        named(name).signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().pem()
    }

    fn first_to_expire(chain: &[String], authorities: &[String]) -> String {
        let [chain, authorities] = [chain, authorities].map(|all| Chain::of_pem(&all.concat()).unwrap());
        chain.first_to_expire(&authorities).unwrap().subject
    }

    #[test]
    fn each_certificate_up_to_the_authority_can_be_the_first_to_expire() {
        for early in ["leaf", "lower", "upper", "root"] {
            let of = |name, issuer| certificate(name, issuer, if name == early { 2030 } else { 2040 });
            let chain = [of("leaf", "lower"), of("upper", "root"), of("lower", "upper")];
            assert_eq!(first_to_expire(&chain, &[of("root", "root")]), format!("CN={early}"));
        }
    }

    #[test]
    fn replaced_cross_signed_and_unrelated_certificates_do_not_count() {
        let chain = [certificate("leaf", "root", 2040), certificate("root", "former", 2020)];
        let authorities = [
            certificate("root", "root", 2020),
            certificate("root", "root", 2050),
            certificate("former", "former", 2020),
        ];
        assert_eq!(first_to_expire(&chain, &authorities), "CN=leaf");
    }

    #[test]
    fn certificates_that_name_each_other_end_the_path() {
        let chain = [certificate("one", "other", 2040), certificate("other", "one", 2030)];
        assert_eq!(first_to_expire(&chain, &[]), "CN=other");
    }
}
