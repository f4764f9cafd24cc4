//! Fetches the public keys of a token provider and the schemas of a registry, with hyper's client over the connections of [`net`].

use std::error::Error;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http_body_util::{BodyExt as _, Empty, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, AUTHORIZATION, LOCATION, USER_AGENT};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use iri_string::types::{UriAbsoluteStr, UriReferenceStr};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::net;
use crate::security::Secret;
use crate::security::client::{ClientSecurity, ClientSettings};
use crate::security::stream::Stream;
use crate::security::tls::TlsSettings;
use crate::sys;
use crate::sys::files::text_file;

/// Time limit of a connection attempt, and of a request. The first lookup of a name has its own time.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response.
const BYTES_MAX: usize = 1 << 20;
/// Maximum number of redirects in a row.
const REDIRECTS_MAX: usize = 10;

/// Why the content of a URL cannot be fetched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// The server is unreachable or overloaded.
    #[error("{0}")]
    Temporary(String),
    /// An operator has to act.
    #[error("{0}")]
    Permanent(String),
}

impl FetchError {
    fn permanent(error: impl ToString) -> Self {
        Self::Permanent(error.to_string())
    }

    /// The innermost cause of an error of the client, whose own text only names the step that failed.
    fn of_client(error: &(dyn Error + 'static)) -> Self {
        let cause = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
        if cause.is::<LengthLimitError>() {
            return Self::Permanent(format!("the response has more than {BYTES_MAX} bytes"));
        }
        cause.downcast_ref().cloned().unwrap_or_else(|| Self::Temporary(cause.to_string()))
    }

    fn of_handshake(error: &io::Error, ca_setting: &str) -> Self {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(
                rustls::CertificateError::NotValidForName
                | rustls::CertificateError::NotValidForNameContext { .. },
            )) => Self::permanent(error),
            Some(rustls::Error::InvalidCertificate(_)) => {
                Self::Permanent(format!("{error}; {ca_setting} names a private CA"))
            }
            _ => Self::Temporary(format!("no TLS connection: {error}")),
        }
    }

    fn of_status(status: StatusCode) -> Self {
        let is_temporary = status.is_server_error()
            || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
        let text = format!("status {status}");
        if is_temporary { Self::Temporary(text) } else { Self::Permanent(text) }
    }
}

/// What a server is contacted with.
#[derive(Debug, Clone, Default)]
pub struct HttpClient {
    /// The certificates for `https:`.
    pub tls: TlsSettings,
    /// `USER:PASSWORD` for basic authentication.
    pub login: Option<Secret>,
    /// The setting to recommend if the server's certificate is not trusted.
    pub ca_setting: &'static str,
    /// The setting to recommend if the server refuses the login.
    pub login_setting: Option<&'static str>,
}

impl HttpClient {
    /// The content behind a `file:`, `http:` or `https:` URL.
    pub async fn get(&self, url: &str) -> Result<Vec<u8>, FetchError> {
        if let Some(path) = url.strip_prefix("file:") {
            return read_file(path.strip_prefix("//").unwrap_or(path)).await.map_err(FetchError::Permanent);
        }
        let first: Uri = url.parse().map_err(FetchError::permanent)?;
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let resolved = net::until_resolved(&net::address_of_url(&url)).await;
            resolved.map_err(|error| FetchError::Temporary(error.to_string()))?;
            // A redirect must not hand the password to another server.
            let is_first_server = url.scheme() == first.scheme() && url.authority() == first.authority();
            let login = self.login.as_ref().filter(|_| is_first_server);
            let late = |_| FetchError::Temporary(format!("no response within {TIMEOUT:?}"));
            match tokio::time::timeout(TIMEOUT, self.request(&url, login)).await.map_err(late)?? {
                FetchOutcome::Content(content) => return Ok(content),
                FetchOutcome::Redirect(location) => {
                    url = redirected(&url, &location).map_err(FetchError::Permanent)?
                }
            }
        }
        Err(FetchError::Permanent(format!("more than {REDIRECTS_MAX} redirects")))
    }

    async fn request(&self, url: &Uri, login: Option<&Secret>) -> Result<FetchOutcome, FetchError> {
        let (tls, ca_setting) = (self.tls.clone(), self.ca_setting);
        let connector = tower::service_fn(move |url| Box::pin(connect(url, tls.clone(), ca_setting)));
        let mut request = Request::get(url)
            .header(ACCEPT, "application/json, */*")
            .header(USER_AGENT, concat!("ketcd/", env!("CARGO_PKG_VERSION")));
        if let Some(login) = login {
            request =
                request.header(AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login.reveal())));
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(FetchError::permanent)?;
        let response = Client::builder(TokioExecutor::new()).build(connector).request(request).await;
        let response = response.map_err(|error| FetchError::of_client(&error))?;
        if let (status @ StatusCode::UNAUTHORIZED, Some(setting)) = (response.status(), self.login_setting) {
            return Err(FetchError::Permanent(format!("status {status}; the login is in {setting}")));
        }
        outcome_of(response).await
    }
}

async fn read_file(path: &str) -> Result<Vec<u8>, String> {
    let path = Path::new(path).to_owned();
    let read = tokio::task::spawn_blocking(move || sys::files::read::small(&path, BYTES_MAX as u64)).await;
    let bytes = read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    text_file::decode(bytes).map(String::into_bytes).map_err(|error| error.to_string())
}

enum FetchOutcome {
    Content(Vec<u8>),
    Redirect(String),
}

async fn outcome_of(response: Response<Incoming>) -> Result<FetchOutcome, FetchError> {
    let status = response.status();
    if let Some(location) = response.headers().get(LOCATION).filter(|_| status.is_redirection()) {
        return Ok(FetchOutcome::Redirect(String::from_utf8_lossy(location.as_bytes()).into_owned()));
    }
    if !status.is_success() {
        return Err(FetchError::of_status(status));
    }
    let body = Limited::new(response.into_body(), BYTES_MAX).collect().await;
    Ok(FetchOutcome::Content(body.map_err(|error| FetchError::of_client(&*error))?.to_bytes().to_vec()))
}

/// The target of a redirect. It never leaves HTTPS: anyone on the way could then supply the keys.
fn redirected(from: &Uri, location: &str) -> Result<Uri, String> {
    let resolve = || {
        let base = from.to_string();
        let target = UriReferenceStr::new(location).ok()?.resolve_against(UriAbsoluteStr::new(&base).ok()?);
        target.to_string().parse::<Uri>().ok()
    };
    let to = resolve()
        .ok_or_else(|| format!("a redirect leads to {location:?}, which is not the URL of a server"))?;
    match (from.scheme_str(), to.scheme_str()) {
        (_, Some("https")) | (Some("http"), Some("http")) => Ok(to),
        _ => Err(format!("a redirect leads to {to}, which is not HTTPS")),
    }
}

async fn connect(url: Uri, tls: TlsSettings, ca_setting: &str) -> Result<TokioIo<HttpStream>, FetchError> {
    // The files are read for each connection, so that renewed certificates are used.
    let keys = ClientSettings { tls: (url.scheme_str() == Some("https")).then_some(tls), credentials: None };
    let security = tokio::task::spawn_blocking(|| ClientSecurity::load(keys)).await;
    let security = security.map_err(FetchError::permanent)?.map_err(FetchError::permanent)?;
    let connected = net::connect(&net::address_of_url(&url), TIMEOUT).await;
    let socket = connected.map_err(|error| FetchError::Temporary(error.to_string()))?.socket;
    let stream = security.secure(socket, url.host().unwrap_or_default()).await;
    Ok(TokioIo::new(HttpStream(stream.map_err(|error| FetchError::of_handshake(&error, ca_setting))?)))
}

/// A [`Stream`] with the trait that hyper's client asks for.
struct HttpStream(Stream);

impl Connection for HttpStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for HttpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn byte_order_mark_of_a_file_is_removed() {
        let folder = support::directory();
        let path = folder.path().join("keys.json");
        std::fs::write(&path, "\u{feff}{}").unwrap();
        let url = format!("file://{}", path.display());
        assert_eq!(HttpClient::default().get(&url).await, Ok(b"{}".to_vec()));
    }

    #[test]
    fn redirect_is_relative_to_its_request_and_never_leaves_https() {
        let target =
            |from: &str, location| redirected(&from.parse().unwrap(), location).map(|to| to.to_string());
        for (location, expected) in [
            ("/keys", "https://a:1/keys"),
            ("../keys?v=2", "https://a:1/keys?v=2"),
            ("keys", "https://a:1/old/keys"),
            ("//b/keys", "https://b/keys"),
        ] {
            assert_eq!(target("https://a:1/old/set", location).unwrap(), expected);
        }
        assert!(target("http://a/", "https://a/").is_ok() && target("http://a/", "http://b/").is_ok());
        for location in ["http://a/keys", "file:///keys", "ftp://a/keys", "a b"] {
            assert!(target("https://a/", location).is_err(), "{location}");
        }
    }
}
