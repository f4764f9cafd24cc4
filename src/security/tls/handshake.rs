//! A handshake in memory. With it, a broker learns whether another broker with the same settings could
//! connect to it.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::server::NoServerSessionStorage;
use rustls::{CertificateError, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

/// The most round trips that a handshake may take. TLS 1.2 needs two. TLS 1.3 also needs two if the server
/// asks for another key share.
const ROUND_TRIPS: usize = 3;

/// Why a handshake failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum HandshakeFailure {
    #[error("the client refuses the server: {0}")]
    ClientRefuses(rustls::Error),
    #[error("the server refuses the client: {0}")]
    ServerRefuses(rustls::Error),
}

impl HandshakeFailure {
    /// Whether the trust store lacks the certificate and its CA.
    pub const fn is_untrusted(&self) -> bool {
        matches!(
            self.of_certificate(),
            Some(CertificateError::UnknownIssuer | CertificateError::BadSignature)
        )
    }

    /// What an operator can do if both sides have the same certificate and trust store.
    pub const fn repair(&self) -> &'static str {
        match (self, self.of_certificate()) {
            _ if self.is_untrusted() => {
                "put the CA of the certificate in ssl.truststore.location, and its intermediates in \
                 ssl.keystore.location"
            }
            (
                _,
                Some(CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }),
            ) => "the certificate must have the host of advertised.listeners as a subjectAltName",
            (Self::ServerRefuses(_), Some(CertificateError::InvalidPurpose)) => {
                "the certificate is not for clients, but ssl.client.auth asks brokers for it: its \
                 extendedKeyUsage needs clientAuth"
            }
            (Self::ClientRefuses(_), Some(CertificateError::InvalidPurpose)) => {
                "the certificate is not for servers: its extendedKeyUsage needs serverAuth"
            }
            _ => "replace the certificate, or check the ssl.* settings of this listener",
        }
    }

    const fn of_certificate(&self) -> Option<&CertificateError> {
        let (Self::ClientRefuses(error) | Self::ServerRefuses(error)) = self;
        if let rustls::Error::InvalidCertificate(error) = error { Some(error) } else { None }
    }
}

/// The name that a client expects in the certificate of `host`.
pub fn server_name(host: &str) -> Result<ServerName<'static>, rustls::Error> {
    let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(name)
        .map_err(|_| rustls::Error::General(format!("{host:?} is not a valid host name")))
}

/// Connects a client to a server that it knows as `host`.
pub fn attempt(server: &ServerConfig, client: &ClientConfig, host: &str) -> Result<(), HandshakeFailure> {
    // A resumed session would check no certificate, and a stored session would displace a real client's
    // session.
    let mut server = server.clone();
    let mut client = client.clone();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    client.resumption = Resumption::disabled();
    let client = server_name(host).and_then(|name| ClientConnection::new(Arc::new(client), name));
    let mut client = Connection::from(client.map_err(HandshakeFailure::ClientRefuses)?);
    let mut server =
        Connection::from(ServerConnection::new(Arc::new(server)).map_err(HandshakeFailure::ServerRefuses)?);
    for _ in 0..ROUND_TRIPS {
        deliver(&mut client, &mut server).map_err(HandshakeFailure::ServerRefuses)?;
        deliver(&mut server, &mut client).map_err(HandshakeFailure::ClientRefuses)?;
    }
    if client.is_handshaking() || server.is_handshaking() {
        return Err(HandshakeFailure::ClientRefuses(rustls::Error::HandshakeNotComplete));
    }
    Ok(())
}

fn deliver(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let failed = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).map_err(failed)?;
    }
    let mut rest = bytes.as_slice();
    while !rest.is_empty() && to.read_tls(&mut rest).map_err(failed)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}
