//! The TLS settings of the connection to etcd, from files.

use std::path::Path;

use etcd_client::{Certificate, Error, Identity};

use crate::metadata::options::TlsOptions;
use crate::sys;
use crate::sys::files::text_file;

/// Largest PEM file that is read.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// Reads the files of `tls`.
pub(in crate::metadata) fn read(tls: &TlsOptions) -> Result<etcd_client::TlsOptions, Error> {
    let pem = |path: &Path| {
        sys::files::read::small(path, PEM_BYTES_MAX)
            .and_then(|bytes| Ok(text_file::decode_or_latin_1(bytes)?))
            .map_err(|error| Error::InvalidArgs(format!("cannot read {}: {error}", path.display())))
    };
    let mut settings = etcd_client::TlsOptions::new();
    if let Some(ca) = &tls.ca {
        settings = settings.ca_certificate(Certificate::from_pem(pem(ca)?));
    }
    if let Some((certificate, key)) = &tls.identity {
        settings = settings.identity(Identity::from_pem(pem(certificate)?, pem(key)?));
    }
    if let Some(name) = &tls.server_name {
        settings = settings.domain_name(name);
    }
    Ok(settings)
}
