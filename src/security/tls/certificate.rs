//! Reads the fields of a certificate. Nothing here checks a signature.

use std::time::Duration;

use ketcd_base::types::Millis;
use rustls::pki_types::CertificateDer;
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};
use x509_cert::time::Time;

use crate::subject::subject;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// As rustls, it accepts serial numbers that are longer than RFC 5280 allows.
pub type Certificate = CertificateInner<Raw>;

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

/// What an operator needs to know about this side's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub subject: String,
    pub is_self_signed: bool,
    /// Whether its extended key usage allows the side that has it.
    pub(super) fits_purpose: bool,
    pub(super) starts_ms: Millis,
    /// When it expires, or the intermediate certificate that has signed it.
    pub(super) expires_ms: Millis,
}

impl Summary {
    /// `None` if the first certificate cannot be parsed.
    pub(super) fn of(chain: &[CertificateDer<'_>], purpose: Purpose) -> Option<Self> {
        let (first, others) = chain.split_first()?;
        let certificate = parse(first)?;
        let validity = certificate.tbs_certificate().validity();
        // Roots and cross-signed certificates above the issuer may expire without harm: clients have their
        // own.
        let issuers = others.iter().filter(|other| has_issuer(first, other) && !has_issuer(other, other));
        let issuers =
            issuers.filter_map(parse).map(|issuer| millis(issuer.tbs_certificate().validity().not_after));
        Some(Self {
            subject: subject(first)?,
            is_self_signed: has_issuer(first, first),
            fits_purpose: allows(&certificate, purpose),
            starts_ms: millis(validity.not_before),
            expires_ms: millis(validity.not_after).min(issuers.max().unwrap_or(Millis::MAX)),
        })
    }

    /// Negative after the certificate has expired.
    pub fn days_left(&self, now_ms: Millis) -> f64 {
        (self.expires_ms - now_ms) as f64 / DAY.as_millis() as f64
    }

    /// The time at which it expires, as text.
    pub fn expiry(&self) -> String {
        time_text(self.expires_ms)
    }

    /// Why the certificate is not valid at this time, as the end of a sentence about it.
    pub fn why_invalid(&self, now_ms: Millis) -> Option<String> {
        if now_ms > self.expires_ms {
            Some(format!("expired at {}", self.expiry()))
        } else {
            (now_ms < self.starts_ms).then(|| format!("is not valid before {}", time_text(self.starts_ms)))
        }
    }
}

fn millis(time: Time) -> Millis {
    Millis::try_from(time.to_unix_duration().as_millis()).unwrap_or(Millis::MAX)
}

fn time_text(time_ms: Millis) -> String {
    jiff::Timestamp::from_millisecond(time_ms).unwrap_or(jiff::Timestamp::MAX).to_string()
}

pub fn parse(certificate: &CertificateDer<'_>) -> Option<Certificate> {
    Certificate::from_der(certificate).ok()
}

fn allows(certificate: &Certificate, purpose: Purpose) -> bool {
    let needed = if purpose == Purpose::Server { ID_KP_SERVER_AUTH } else { ID_KP_CLIENT_AUTH };
    let usage = certificate.tbs_certificate().get_extension::<ExtendedKeyUsage>();
    usage.ok().flatten().is_none_or(|(_, usage)| usage.0.contains(&needed))
}

/// Whether `certificate` names the subject of `issuer` as its issuer.
pub fn has_issuer(certificate: &CertificateDer<'_>, issuer: &CertificateDer<'_>) -> bool {
    parse(certificate).zip(parse(issuer)).is_some_and(|(certificate, issuer)| {
        certificate.tbs_certificate().issuer() == issuer.tbs_certificate().subject()
    })
}

/// Whether Java lets a trusted certificate sign others: it has `CA:TRUE` and no key usage that forbids
/// it, or it is self-signed and too old for extensions.
pub fn may_sign(der: &CertificateDer<'_>) -> bool {
    let Some(certificate) = parse(der) else { return false };
    let certificate = certificate.tbs_certificate();
    let constraints = certificate.get_extension::<BasicConstraints>().ok().flatten();
    let usage = certificate.get_extension::<KeyUsage>().ok().flatten();
    let has_usage = usage.is_none_or(|(_, usage)| usage.key_cert_sign());
    (has_usage && constraints.is_some_and(|(_, constraints)| constraints.ca))
        || (certificate.version() == Version::V1 && has_issuer(der, der))
}
