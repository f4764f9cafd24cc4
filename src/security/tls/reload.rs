//! Keeps the TLS settings of one side, and reloads them when their files change. Invalid files never replace
//! valid settings.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use ketcd_base::types::Millis;

use super::certificate::{Purpose, Summary};
use super::config::Side;
use super::identity::Identity;
use super::store::Store;
use super::{ClientAuth, TlsError, TlsSettings, handshake};

/// The settings of one side, with the newest valid certificates.
pub struct Tls<S> {
    keys: TlsSettings,
    current: ArcSwap<Loaded<S>>,
}

#[derive(PartialEq, Eq)]
struct Stores {
    identity: Option<Store>,
    trust: Option<Store>,
}

struct Loaded<S> {
    stores: Stores,
    config: Arc<S>,
    certificate: Option<Summary>,
}

impl Stores {
    fn read(keys: &TlsSettings) -> Result<Self, TlsError> {
        let read = |source: Option<_>, names| source.map(|source| Store::read(source, names)).transpose();
        Ok(Self {
            identity: read(keys.identity.as_ref(), &["tls.key", "tls.crt"])?,
            trust: read(keys.trust.as_ref(), &["ca.crt"])?,
        })
    }
}

impl<S: Side> Loaded<S> {
    fn new(keys: &TlsSettings, stores: Stores) -> Result<Self, TlsError> {
        let identity = stores.identity.as_ref().map(|store| Identity::of(store, &keys.passwords, S::PURPOSE));
        let (key, certificate) =
            identity.transpose()?.map(|identity| (identity.key, identity.summary)).unzip();
        let config = Arc::new(S::build(keys, key, stores.trust.as_ref())?);
        Ok(Self { stores, config, certificate: certificate.flatten() })
    }

    /// Why the other side would refuse the certificate, whatever it trusts.
    fn fault(&self, keys: &TlsSettings, now_ms: Millis) -> Option<TlsError> {
        let certificate = self.certificate.as_ref()?;
        let wrong_usage = match S::PURPOSE {
            _ if certificate.fits_purpose => None,
            Purpose::Server => Some("is not for servers (its extendedKeyUsage lacks serverAuth)"),
            Purpose::Client if keys.client_auth == ClientAuth::None => None,
            Purpose::Client => Some("is not for clients (its extendedKeyUsage lacks clientAuth)"),
        };
        let why = certificate.why_invalid(now_ms).or_else(|| wrong_usage.map(str::to_owned))?;
        let error = TlsError::InvalidCertificate { subject: certificate.subject.clone(), why };
        Some(self.stores.identity.as_ref()?.named_in(error))
    }
}

impl<S: Side> Tls<S> {
    /// Reads the files. A certificate that is not valid now is accepted, because there is no better one.
    pub fn load(keys: TlsSettings) -> Result<Self, TlsError> {
        let loaded = Loaded::new(&keys, Stores::read(&keys)?)?;
        Ok(Self { keys, current: ArcSwap::from_pointee(loaded) })
    }

    /// The settings for a new connection.
    pub fn config(&self) -> Arc<S> {
        Arc::clone(&self.current.load().config)
    }

    /// The certificate that this side presents.
    pub fn certificate(&self) -> Option<Summary> {
        self.current.load().certificate.clone()
    }

    /// The subjects of the certificates in a PEM trust store that are trusted only for themselves.
    pub fn trusted_without_signing(&self) -> Vec<String> {
        self.current.load().stores.trust.as_ref().map(Store::subjects_that_sign_nothing).unwrap_or_default()
    }

    /// Reads the files again. Returns whether they changed. Open connections are not affected, and after an
    /// error nothing is.
    pub fn reload(&self, now_ms: Millis) -> Result<bool, TlsError> {
        self.reload_if(now_ms, |_| Ok(()))
    }

    /// Reads the files again and returns whether they changed. The new settings take effect only if they pass
    /// `check` as well as the checks of [`Tls::reload`].
    pub fn reload_if(
        &self,
        now_ms: Millis,
        check: impl FnOnce(&S) -> Result<(), TlsError>,
    ) -> Result<bool, TlsError> {
        let current = self.current.load_full();
        let stores = Stores::read(&self.keys)?;
        if stores == current.stores {
            return Ok(false);
        }
        let new = Loaded::<S>::new(&self.keys, stores)?;
        if let Some(fault) = new.fault(&self.keys, now_ms)
            && current.fault(&self.keys, now_ms).is_none()
        {
            return Err(fault);
        }
        check(&new.config)?;
        self.current.store(Arc::new(new));
        Ok(true)
    }
}

impl From<handshake::HandshakeFailure> for TlsError {
    fn from(failure: handshake::HandshakeFailure) -> Self {
        Self::HandshakeWithItself { cause: failure.to_string() }
    }
}

impl<S> fmt::Debug for Tls<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("keys", &self.keys).finish_non_exhaustive()
    }
}
