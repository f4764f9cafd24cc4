//! Lets webpki check the certificates that Java accepts and webpki does not: version 1, `CA:TRUE` in the
//! certificate of a server or a client, and a host name that is only in the common name.
//!
//! webpki gets a copy of the certificate in the form that it expects, and does all its checks on it: chain,
//! times, usage, names, name constraints and revocation. Only when it verifies the signature of the copy, it
//! is given the bytes that were really signed. The copy is a function of these bytes, so it says nothing that
//! the issuer has not signed.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_cert::der::asn1::{Ia5String, OctetString};
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::{self, Any, Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

use crate::subject::common_name;

const VERSION_TAG: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
const EXTENSIONS_TAG: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };
/// Serial number, signature algorithm, issuer, validity, subject and public key.
const FIELDS_OF_VERSION_1: usize = 6;
/// How version 3 is encoded.
const VERSION_3: u8 = 2;

/// The certificate of a server or a client, in the form that webpki expects.
#[derive(Debug)]
pub struct Normalized<'a> {
    original: &'a CertificateDer<'a>,
    /// `None` if the original has that form, or is malformed: webpki then says how.
    copy: Option<Rewritten>,
}

#[derive(Debug)]
struct Rewritten {
    certificate: CertificateDer<'static>,
    /// The `TBSCertificate` of the copy.
    body: Vec<u8>,
    /// The `TBSCertificate` of the original certificate, which is what the issuer signed.
    signed_body: Vec<u8>,
}

impl<'a> Normalized<'a> {
    pub fn of(original: &'a CertificateDer<'a>) -> Self {
        Self { original, copy: rewrite(original, None).ok().flatten() }
    }

    /// As in Java, the common name counts as a host name if no subject alternative name is one.
    pub fn with_host_name(original: &'a CertificateDer<'a>) -> Self {
        let host = common_name(original).and_then(|name| Ia5String::new(&name).ok());
        Self { original, copy: rewrite(original, host).ok().flatten() }
    }

    pub fn certificate(&self) -> &CertificateDer<'a> {
        self.copy.as_ref().map_or(self.original, |copy| &copy.certificate)
    }

    /// `algorithm`, for a chain that starts with [`Normalized::certificate`].
    pub fn algorithm(&self, algorithm: &'static dyn SignatureVerificationAlgorithm) -> OverSignedBody<'_> {
        OverSignedBody { algorithm, copy: self.copy.as_ref() }
    }
}

/// `None` if nothing changes.
fn rewrite(original: &[u8], host: Option<Ia5String>) -> der::Result<Option<Rewritten>> {
    let mut parts = Vec::<Any>::from_der(original)?;
    let Some(body) = parts.first_mut() else { return Ok(None) };
    let signed_body = body.to_der()?;
    let mut fields: Vec<Any> = body.decode_as()?;
    if fields.len() == FIELDS_OF_VERSION_1 && fields.first().is_some_and(|first| first.tag() == Tag::Integer)
    {
        fields.insert(0, Any::new(VERSION_TAG, VERSION_3.to_der()?)?);
    }
    let listed = fields.pop_if(|last| last.tag() == EXTENSIONS_TAG);
    let mut extensions =
        listed.map_or(Ok(Vec::new()), |listed| Vec::<Extension>::from_der(listed.value()))?;
    extensions.retain(|extension| !marks_ca(extension));
    if let Some(host) = host {
        add_host_name(&mut extensions, host)?;
    }
    if !extensions.is_empty() {
        fields.push(Any::new(EXTENSIONS_TAG, extensions.to_der()?)?);
    }
    *body = Any::encode_from(&fields)?;
    let body = body.to_der()?;
    let certificate = parts.to_der()?.into();
    Ok((body != signed_body).then_some(Rewritten { certificate, body, signed_body }))
}

fn marks_ca(extension: &Extension) -> bool {
    extension.extn_id == BasicConstraints::OID
        && BasicConstraints::from_der(extension.extn_value.as_bytes()).is_ok_and(|constraints| constraints.ca)
}

/// Adds `host` to the subject alternative names, unless they have a host name.
fn add_host_name(extensions: &mut Vec<Extension>, host: Ia5String) -> der::Result<()> {
    let mut names = Vec::new();
    if let Some(at) = extensions.iter().position(|extension| extension.extn_id == SubjectAltName::OID) {
        let listed = extensions.get(at).map(|extension| extension.extn_value.as_bytes());
        names = SubjectAltName::from_der(listed.unwrap_or_default())?.0;
        if names.iter().any(|name| matches!(name, GeneralName::DnsName(_))) {
            return Ok(());
        }
        extensions.remove(at);
    }
    names.push(GeneralName::DnsName(host));
    let extn_value = OctetString::new(names.to_der()?)?;
    extensions.push(Extension { extn_id: SubjectAltName::OID, critical: false, extn_value });
    Ok(())
}

/// Verifies the signature of the copy over the body of the original, and all other signatures as they are.
#[derive(Debug)]
pub struct OverSignedBody<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    copy: Option<&'a Rewritten>,
}

impl SignatureVerificationAlgorithm for OverSignedBody<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let copy = self.copy.filter(|copy| copy.body == message);
        self.algorithm.verify_signature(public_key, copy.map_or(message, |copy| &copy.signed_body), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
