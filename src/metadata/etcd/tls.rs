//! The TLS settings of the connection to etcd, from files.

use std::path::Path;

use etcd_client::{Certificate, Error, Identity};
use ketcd_base::sys;
use ketcd_base::sys::files::text_file;
use ketcd_security::tls::check_authorities;

use crate::options::TlsOptions;

/// Largest PEM file that is read.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// Reads a PEM file.
pub(super) fn pem(path: &Path) -> Result<String, Error> {
    sys::files::read::small(path, PEM_BYTES_MAX)
        .and_then(|bytes| Ok(text_file::decode_or_latin_1(bytes)?))
        .map_err(|error| Error::InvalidArgs(format!("cannot read {}: {error}", path.display())))
}

/// Reads the files of `tls`.
pub(crate) fn read(tls: &TlsOptions) -> Result<etcd_client::TlsOptions, Error> {
    let mut settings = etcd_client::TlsOptions::new();
    if let Some(ca) = &tls.ca {
        let text = pem(ca)?;
        check_authorities(&text).map_err(|error| Error::InvalidArgs(format!("{}: {error}", ca.display())))?;
        settings = settings.ca_certificate(Certificate::from_pem(text));
    }
    if let Some((certificate, key)) = &tls.identity {
        settings = settings.identity(Identity::from_pem(pem(certificate)?, pem(key)?));
    }
    if let Some(name) = &tls.server_name {
        settings = settings.domain_name(name);
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_authorities_that_is_cut_off_or_has_none_is_an_error_with_its_path() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        let cases = [
            ("-----BEGIN CERTIFICATE-----\nMIIB\n", "ends before its END line"),
            ("text\n", "there is no certificate"),
        ];
        for (text, cause) in cases {
            std::fs::write(&path, text).unwrap();
            let tls = TlsOptions { ca: Some(path.clone()), identity: None, server_name: None };

            let error = read(&tls).unwrap_err().to_string();
            assert!(error.contains("ca.pem: ") && error.contains(cause), "{error}");
        }
    }
}
