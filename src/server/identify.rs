//! TLS handshakes, and what a certificate says about the client.

use std::io;
use std::time::Duration;

use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_security::Principal;
use ketcd_security::principal::MappingRules;
use ketcd_security::sasl::login::Login;
use ketcd_security::stream::{self, Stream};
use ketcd_security::subject::subject;
use rustls::pki_types::CertificateDer;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::close_reason::CloseEvent;
use super::options::ListenerSecurity;

/// Time limit for the first bytes of a TLS handshake, and for SASL authentication after it (rule X5).
pub(super) const IDENTIFIED_WITHIN: Duration = Duration::from_secs(10);
/// Time limit for the rest of a handshake. After a restart the machines of the clients are busy too. A client
/// that is disconnected sooner only comes again.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(30);
/// The handshakes that a data thread begins before it serves its other connections again.
const HANDSHAKES_PER_ROUND: usize = 16;

/// The clients that wait for a TLS handshake on one data thread.
///
/// After a restart, the signatures for all clients may take longer than [`HANDSHAKE_WITHIN`]. If they all
/// began at once, each would run out of time behind the others, and come again. So they wait here, where
/// their time does not count.
#[derive(Debug)]
pub(super) struct HandshakeQueue(Semaphore);

impl HandshakeQueue {
    pub(super) const fn new() -> Self {
        Self(Semaphore::const_new(HANDSHAKES_PER_ROUND))
    }

    async fn wait(&self) {
        let _permit = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

/// The client of a new connection: anonymous, unless a certificate or SASL may identify it.
pub(super) fn before_handshake(identification: &ListenerSecurity) -> Login {
    let is_anonymous = identification.tls.is_none() && !identification.needs_sasl;
    if is_anonymous {
        Login::of(Principal::anonymous())
    } else {
        Login::with_tokens(identification.tokens.clone())
    }
}

/// Makes the TLS handshake if the listener has TLS. Without SASL, the certificate names the client.
pub(super) async fn secure(
    socket: TcpStream,
    identification: &ListenerSecurity,
    login: &Login,
    queue: &HandshakeQueue,
) -> Result<Stream, CloseEvent> {
    let Some(tls) = &identification.tls else { return Ok(stream::Plain(socket)) };
    let too_slow = |limit: Duration| {
        let what = format!("no TLS handshake within {limit:?}");
        CloseEvent::logged(CloseLabel::NotAuthenticated, what, "check that client")
    };

    let first_bytes =
        timeout(IDENTIFIED_WITHIN, socket.readable()).await.map_err(|_| too_slow(IDENTIFIED_WITHIN))?;
    first_bytes.map_err(|error| handshake_failed(&error))?;
    queue.wait().await;
    // A client that has given up meanwhile needs no signature.
    if socket.ready(Interest::READABLE).await.is_ok_and(|ready| ready.is_read_closed()) {
        return Err(CloseEvent::quiet(CloseLabel::Network));
    }

    let handshake = TlsAcceptor::from(tls.config()).accept(socket);
    let ended = timeout(HANDSHAKE_WITHIN, handshake).await.map_err(|_| too_slow(HANDSHAKE_WITHIN))?;
    let stream = ended.map_err(|error| handshake_failed(&error))?;

    if !identification.needs_sasl {
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let principal = principal(certificate, &identification.principals)?;
        if login.succeed(principal.into()).is_err() {
            return Err(CloseEvent::quiet(CloseLabel::NotAuthenticated));
        }
    }
    Ok(stream::Tls(Box::new(stream.into())))
}

/// The client with this certificate. Only a client without one is anonymous.
fn principal(
    certificate: Option<&CertificateDer<'_>>,
    rules: &MappingRules,
) -> Result<Principal, CloseEvent> {
    let refused = |what: &str, hint| CloseEvent::logged(CloseLabel::NotAuthenticated, what.to_owned(), hint);
    let Some(certificate) = certificate else { return Ok(Principal::anonymous()) };
    let name = subject(certificate).ok_or_else(|| {
        let what = "the client's certificate cannot be read";
        refused(what, "give the client a certificate that follows RFC 5280")
    })?;
    rules.apply(&name).ok_or_else(|| {
        let what = "no rule maps the name in the client's certificate to a principal";
        refused(what, "check ssl.principal.mapping.rules")
    })
}

fn handshake_failed(error: &io::Error) -> CloseEvent {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else {
        return CloseEvent::quiet(CloseLabel::Network);
    };
    let help = match cause {
        rustls::Error::InvalidMessage(_) => {
            "the client does not use TLS: set security.protocol=SSL or SASL_SSL in it"
        }
        rustls::Error::AlertReceived(_) => {
            "the client refuses this broker's certificate: check its trusted certificates, and the host name"
        }
        rustls::Error::NoCertificatesPresented => {
            "give the client a certificate, or change ssl.client.auth; a client does not send one whose key \
             or signature the broker cannot verify (P-521, ECDSA with SHA-512), and a Java client none from \
             a CA outside ssl.truststore.location"
        }
        rustls::Error::InvalidCertificate(_) | rustls::Error::Other(_) => {
            "check the client's certificate and ssl.truststore.location"
        }
        _ => "check the TLS settings of that client",
    };
    CloseEvent::logged(CloseLabel::NotAuthenticated, format!("the TLS handshake failed: {error}"), help)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::task;

    use super::*;

    #[tokio::test]
    async fn other_connections_are_served_while_many_clients_wait_for_handshakes() {
        let queue = Arc::new(HandshakeQueue::new());
        let begin = |_| {
            let queue = Arc::clone(&queue);
            task::spawn(async move { queue.wait().await })
        };
        let clients: Vec<_> = (0..1_000).map(begin).collect();

        task::spawn(tokio::task::yield_now()).await.unwrap();
        assert!(clients.iter().filter(|client| client.is_finished()).count() < 100);

        for client in clients {
            client.await.unwrap();
        }
    }

    #[test]
    fn only_client_without_certificate_is_anonymous() {
        let rules = MappingRules::default();
        assert_eq!(principal(None, &rules).unwrap(), Principal::anonymous());
        let unreadable = CertificateDer::from(vec![0x30, 0]);
        assert!(principal(Some(&unreadable), &rules).is_err());
    }
}
