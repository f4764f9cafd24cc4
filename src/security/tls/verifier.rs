//! Checks the certificate of the other side with webpki, for servers and for clients.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, SignatureScheme};
use webpki::{
    CertRevocationList, EndEntityCert, KeyUsage, OwnedCertRevocationList, RevocationCheckDepth,
    RevocationOptionsBuilder, UnknownStatusPolicy,
};

use super::normalized::Normalized;
use super::store::Trusted;
use super::{ClientAuth, TlsError, TlsSettings, algorithms};

#[derive(Debug)]
pub struct Verifier {
    anchors: Vec<TrustAnchor<'static>>,
    /// All certificates of the trust store, and their subjects, by which a client chooses its certificate.
    certificates: Vec<CertificateDer<'static>>,
    subjects: Vec<DistinguishedName>,
    revocation_lists: Vec<CertRevocationList<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
    requires_certificate: bool,
}

impl Verifier {
    pub fn new(keys: &TlsSettings, trusted: Trusted) -> Result<Self, TlsError> {
        let authorities = anchors(&trusted.authorities)?;
        let peers = anchors(&trusted.peers)?;
        let anchors = authorities;
        if anchors.is_empty() && peers.is_empty() {
            return Err(TlsError::Missing("trusted certificate"));
        }
        let lists = trusted
            .revocation_lists
            .iter()
            .map(|list| OwnedCertRevocationList::from_der(list).map(Into::into));
        let subjects = anchors.iter().chain(&peers).map(|one| DistinguishedName::in_sequence(&one.subject));
        Ok(Self {
            subjects: subjects.collect(),
            anchors,
            revocation_lists: lists
                .collect::<Result<_, _>>()
                .map_err(|error| TlsError::malformed("a revocation list", error))?,
            certificates: [trusted.authorities, trusted.peers].concat(),
            algorithms: super::provider().signature_verification_algorithms,
            checks_name: keys.checks_name,
            requires_certificate: keys.client_auth == ClientAuth::Required,
        })
    }

    /// As in Java, a certificate that is itself in the trust store needs no trusted signature. webpki looks
    /// for an issuer only after it has checked the times and the usage of the certificate.
    fn verify(
        &self,
        original: &CertificateDer<'_>,
        normalized: &Normalized<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        match self.verify_chain(normalized, intermediates, usage, now) {
            Err(
                webpki::Error::UnknownIssuer
                | webpki::Error::InvalidSignatureForPublicKey
                | webpki::Error::UnsupportedSignatureAlgorithmContext(_)
                | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
            ) if self.certificates.iter().any(|trusted| trusted.as_ref() == original.as_ref()) => Ok(()),
            verified => verified.map_err(refusal),
        }
    }

    fn verify_chain(
        &self,
        normalized: &Normalized<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let algorithms: Vec<_> = self.algorithms.all.iter().map(|one| normalized.algorithm(*one)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            algorithms.iter().map(|one| one as _).collect();
        let lists: Vec<_> = self.revocation_lists.iter().collect();
        let revocation = RevocationOptionsBuilder::new(&lists).ok().map(|options| {
            options
                .with_depth(RevocationCheckDepth::EndEntity)
                .with_status_policy(UnknownStatusPolicy::Allow)
                .build()
        });
        let certificate = EndEntityCert::try_from(normalized.certificate())?;
        certificate.verify_for_usage(
            &algorithms,
            &self.anchors,
            intermediates,
            now,
            usage,
            revocation,
            None,
        )?;
        Ok(())
    }
}

fn anchors(certificates: &[CertificateDer<'_>]) -> Result<Vec<TrustAnchor<'static>>, TlsError> {
    let anchors =
        certificates.iter().map(|one| webpki::anchor_from_trusted_cert(one).map(|anchor| anchor.to_owned()));
    anchors.collect::<Result<_, _>>().map_err(|error| TlsError::malformed("a certificate", error))
}

/// The error of rustls, which also selects the alert for the other side.
fn refusal(error: webpki::Error) -> rustls::Error {
    let unsupported =
        |algorithm| rustls::Error::Other(OtherError(Arc::new(TlsError::UnsupportedSignature { algorithm })));
    let error = match error {
        webpki::Error::UnsupportedSignatureAlgorithmContext(context) => {
            return unsupported(algorithms::name(&context.signature_algorithm_id));
        }
        webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            return unsupported(format!(
                "a key of the type {}",
                algorithms::name(&context.public_key_algorithm_id)
            ));
        }
        webpki::Error::BadDer | webpki::Error::BadDerTime | webpki::Error::TrailingData(_) => {
            CertificateError::BadEncoding
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::InvalidCertValidity => CertificateError::Expired,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    };
    error.into()
}

/// The methods that the verifiers of both sides have: the other side proves that it has the key of its
/// certificate.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let normalized = Normalized::of(certificate);
            verify_tls12_signature(message, normalized.certificate(), signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let normalized = Normalized::of(certificate);
            verify_tls13_signature(message, normalized.certificate(), signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let normalized = match server_name {
            ServerName::DnsName(_) if self.checks_name => Normalized::with_host_name(end_entity),
            _ => Normalized::of(end_entity),
        };
        self.verify(end_entity, &normalized, intermediates, KeyUsage::server_auth(), now)?;
        if self.checks_name {
            let certificate = ParsedCertificate::try_from(normalized.certificate())?;
            rustls::client::verify_server_name(&certificate, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(end_entity, &Normalized::of(end_entity), intermediates, KeyUsage::client_auth(), now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
