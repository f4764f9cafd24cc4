//! Fetches tokens, the public keys of their provider and the schemas of a registry, with the HTTP client that
//! tiered storage has too.
//!
//! [`net`] chooses the address. A server's certificate is checked in the same way as a broker's certificate.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::future::BoxFuture;
use hyper::Uri;
use iri_string::types::{UriAbsoluteStr, UriReferenceStr};
use ketcd_base::net;
use ketcd_base::sys;
use ketcd_base::sys::files::text_file;
use ketcd_base::types::task;
use ketcd_base::types::text::url_without_secrets;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use rustls::ClientConfig;

use crate::Secret;
use crate::tls::{Tls, TlsSettings};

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
    /// The content tells whether the server itself has responded, or a proxy that does not find it.
    #[error("status 404 Not Found")]
    NotFound { content: Vec<u8> },
    #[error("the response has more than {BYTES_MAX} bytes")]
    TooLarge,
}

impl FetchError {
    pub(super) fn permanent(error: impl ToString) -> Self {
        Self::Permanent(error.to_string())
    }

    fn temporary(error: impl ToString) -> Self {
        Self::Temporary(error.to_string())
    }

    /// The innermost cause of an error of the client, whose own text only names the step that failed.
    fn of_client(error: &reqwest::Error, ca_setting: &str) -> Self {
        let is_connecting = error.is_connect();
        let error = innermost(error);
        let kind = error.downcast_ref().map(io::Error::kind);
        // Only a TLS handshake reads before the connection counts as made.
        let is_reset_in_handshake = is_connecting && kind == Some(io::ErrorKind::ConnectionReset);
        match error.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(
                rustls::CertificateError::NotValidForName
                | rustls::CertificateError::NotValidForNameContext { .. },
            )) => Self::permanent(error),
            Some(rustls::Error::InvalidCertificate(_)) => {
                Self::Permanent(format!("{error}; {ca_setting} names a private CA"))
            }
            None if !is_reset_in_handshake => Self::temporary(error),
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

fn innermost<'e>(error: &'e (dyn Error + 'static)) -> &'e (dyn Error + 'static) {
    // The source of an `io::Error` is not the error that it wraps, but the source of that.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => innermost(wrapped),
        None => error.source().map_or(error, innermost),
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
    pub fn get<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Vec<u8>, FetchError>> {
        self.fetch(url, None)
    }

    /// The response to a URL-encoded form.
    pub fn post_form<'a>(
        &'a self,
        url: &'a str,
        form: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>> {
        self.fetch(url, Some(form))
    }

    fn fetch<'a>(
        &'a self,
        url: &'a str,
        form: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>> {
        Box::pin(async move {
            if let Some(path) = url.strip_prefix("file:") {
                return read_file(path.strip_prefix("//").unwrap_or(path)).await;
            }
            let first: Uri = url.parse().map_err(FetchError::permanent)?;
            let mut url = first.clone();
            for _ in 0..=REDIRECTS_MAX {
                let resolved = net::until_resolved(&net::address_of_url(&url)).await;
                resolved.map_err(FetchError::temporary)?;
                // A redirect must not hand the password to another server.
                let is_first_server = url.scheme() == first.scheme() && url.authority() == first.authority();
                let login = if is_first_server { self.login.as_ref() } else { None };
                let late = |_| FetchError::Temporary(format!("no response within {TIMEOUT:?}"));
                match tokio::time::timeout(TIMEOUT, self.request(&url, login, form)).await.map_err(late)?? {
                    FetchOutcome::Content(content) => return Ok(content),
                    FetchOutcome::Redirect(location) => url = redirected(&url, &location)?,
                }
            }
            Err(FetchError::Permanent(format!("more than {REDIRECTS_MAX} redirects")))
        })
    }

    async fn request(
        &self,
        url: &Uri,
        login: Option<&Secret>,
        form: Option<&str>,
    ) -> Result<FetchOutcome, FetchError> {
        let target = without_login(url)?;
        let client = self.client_for(url).await?;
        let request = match form {
            Some(form) => client
                .post(target)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(form.to_owned()),
            None => client.get(target),
        };
        let mut request = request.header(ACCEPT, "application/json, */*");
        if let Some(login) = login {
            request =
                request.header(AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login.reveal())));
        }

        let response =
            request.send().await.map_err(|error| FetchError::of_client(&error, self.ca_setting))?;
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED
            && let Some(setting) = self.login_setting
        {
            return Err(FetchError::Permanent(format!("status {status}; the login is in {setting}")));
        }
        outcome_of(response).await
    }

    /// Each request gets a new client, so that renewed certificates and changed addresses are used.
    async fn client_for(&self, url: &Uri) -> Result<Client, FetchError> {
        let builder = Client::builder()
            .user_agent(concat!("ketcd/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .no_proxy();
        let builder = if url.scheme_str() == Some("https") {
            let settings = self.tls.clone();
            let loaded = task::spawn_blocking(|| Tls::<ClientConfig>::load(settings)).await;
            let tls = loaded.map_err(FetchError::permanent)?.map_err(FetchError::permanent)?;
            builder.tls_backend_preconfigured(ClientConfig::clone(&tls.config()))
        } else {
            install_crypto_provider();
            // Otherwise reqwest asks for the CA certificates of the system, which may have none.
            builder.tls_certs_only([])
        };

        let address =
            net::choose_address(&net::address_of_url(url), TIMEOUT).await.map_err(FetchError::temporary)?;
        builder.resolve(url.host().unwrap_or_default(), address).build().map_err(FetchError::permanent)
    }
}

/// reqwest builds a client only if rustls has a default provider.
pub fn install_crypto_provider() {
    // This fails only if the provider is installed already.
    let _ = crate::tls::provider().install_default();
}

/// reqwest would send the login of a URL beside the configured one.
fn without_login(url: &Uri) -> Result<Url, FetchError> {
    let mut url = Url::parse(&url.to_string()).map_err(FetchError::permanent)?;
    let removed = url.set_username("").and(url.set_password(None));
    removed.map_err(|()| FetchError::permanent("it is not the URL of a server"))?;
    Ok(url)
}

async fn read_file(path: &str) -> Result<Vec<u8>, FetchError> {
    let path = Path::new(path).to_owned();
    let read = task::spawn_blocking(move || sys::files::read::small(&path, BYTES_MAX as u64)).await;
    let bytes = read.map_err(FetchError::permanent)?.map_err(FetchError::permanent)?;
    text_file::decode(&bytes).map(String::into_bytes).map_err(FetchError::permanent)
}

enum FetchOutcome {
    Content(Vec<u8>),
    Redirect(String),
}

async fn outcome_of(mut response: Response) -> Result<FetchOutcome, FetchError> {
    let status = response.status();
    if status.is_redirection()
        && let Some(location) = response.headers().get(LOCATION)
    {
        return Ok(FetchOutcome::Redirect(String::from_utf8_lossy(location.as_bytes()).into_owned()));
    }
    if !status.is_success() && status != StatusCode::NOT_FOUND {
        return Err(FetchError::of_status(status));
    }

    let mut content = Vec::new();
    while let Some(chunk) =
        response.chunk().await.map_err(|error| FetchError::temporary(innermost(&error)))?
    {
        content.extend_from_slice(&chunk);
        if content.len() > BYTES_MAX {
            return Err(FetchError::TooLarge);
        }
    }
    if status.is_success() {
        Ok(FetchOutcome::Content(content))
    } else {
        Err(FetchError::NotFound { content })
    }
}

/// The target of a redirect. It never leaves HTTPS: anyone on the way could then supply the keys.
fn redirected(from: &Uri, location: &str) -> Result<Uri, FetchError> {
    let resolve = || {
        let base = from.to_string();
        let target = UriReferenceStr::new(location).ok()?.resolve_against(UriAbsoluteStr::new(&base).ok()?);
        target.to_string().parse::<Uri>().ok()
    };
    let to = resolve().ok_or_else(|| {
        let location = url_without_secrets(location);
        FetchError::Permanent(format!("a redirect leads to {location:?}, which is not the URL of a server"))
    })?;
    match (from.scheme_str(), to.scheme_str()) {
        (_, Some("https")) | (Some("http"), Some("http")) => Ok(to),
        _ => {
            let to = url_without_secrets(&to.to_string());
            Err(FetchError::Permanent(format!("a redirect leads to {to}, which is not HTTPS")))
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_the_configured_login_is_sent_and_as_it_is_written() {
        let listener = TcpListener::bind(support::Ports::reserve().address()).await.unwrap();
        let url = format!("http://other:login@{}/keys", listener.local_addr().unwrap());
        let client = HttpClient { login: Some("token".to_owned().into()), ..HttpClient::default() };
        let serve = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(socket.read_u8().await.unwrap().into());
            }
            socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
            head
        };

        let (content, head) = support::in_time(async { tokio::join!(client.get(&url), serve) }).await;
        assert_eq!(content.unwrap(), b"{}");
        let logins: Vec<_> = head.lines().filter(|line| line.starts_with("authorization:")).collect();
        assert_eq!(logins, ["authorization: Basic dG9rZW4="]);
    }

    #[tokio::test]
    async fn reset_during_the_handshake_is_called_a_failure_of_tls() {
        let listener = TcpListener::bind(support::Ports::reserve().address()).await.unwrap();
        let url = format!("https://{}/keys", listener.local_addr().unwrap());
        let client = HttpClient::default();
        // A socket that is closed with unread bytes sends a reset.
        let reset = async { listener.accept().await.unwrap().0.read_u8().await.unwrap() };

        let (content, _) = support::in_time(async { tokio::join!(client.get(&url), reset) }).await;
        let error = content.unwrap_err().to_string();
        assert!(error.starts_with("no TLS connection: "), "{error}");
    }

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
