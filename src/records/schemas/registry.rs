//! Fetches a schema and those that it refers to, with Confluent's API.

use std::collections::HashSet;

use hyper::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use super::RegistrySettings;
use crate::security::Secret;
use crate::security::client::{ClientSecurity, ClientSettings};
use crate::security::http::{FetchError, HttpClient};
use crate::security::tls::{Pem, TlsSettings};

/// The most references of a schema, direct or not. This also limits their depth.
pub const REFERENCES_MAX: usize = 100;
/// The most text of a schema with its references.
const BYTES_MAX: usize = 1 << 20;
const CA_SETTING: &str = "schema.registry.ssl.truststore.location (--schema-registry-ca)";
const LOGIN_SETTING: &str =
    "schema.registry.basic.auth.user.info (KETCD_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO)";
/// What is escaped when a subject is part of a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

/// The texts of a schema.
pub struct Sources {
    pub format: Format,
    /// Names and texts. Each comes after those that it refers to, so the schema itself is the last.
    pub files: Vec<(String, String)>,
}

impl Sources {
    pub fn bytes(&self) -> usize {
        self.files.iter().map(|(name, text)| name.len() + text.len()).sum()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    schema: String,
    schema_type: Option<Format>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

pub struct Registry {
    /// This has no login and no slash at its end.
    url: String,
    client: HttpClient,
}

impl Registry {
    pub fn new(settings: &RegistrySettings) -> Result<Self, String> {
        let (url, login) = split_login(&settings.url);
        let has_host = url.parse::<Uri>().is_ok_and(|url| url.host().is_some_and(|host| !host.is_empty()));
        let is_http = url.starts_with("http://") || url.starts_with("https://");
        if !has_host || !is_http || url.contains(['?', '#', ',']) {
            // The text is not repeated, because a malformed one may have a password anywhere.
            return Err("the URL of the schema registry must be like https://HOST:PORT/PATH".to_owned());
        }
        let tls = TlsSettings { trust: settings.ca_file.clone().map(Pem::File), ..TlsSettings::default() };
        if tls.trust.is_some() {
            let keys = ClientSettings { tls: Some(tls.clone()), credentials: None };
            ClientSecurity::load(keys)
                .map_err(|error| format!("{CA_SETTING} must be a PEM file: {error}"))?;
        }
        let login = settings.login.clone().or(login);
        let client = HttpClient { tls, login, ca_setting: CA_SETTING, login_setting: Some(LOGIN_SETTING) };
        Ok(Self { url: url.trim_end_matches('/').to_owned(), client })
    }

    pub async fn sources(&self, id: u32) -> Result<Sources, FetchError> {
        let mut bytes = 0;
        let root = self.get(&format!("schemas/ids/{id}"), &mut bytes).await?;
        let mut sources = Sources { format: root.schema_type.unwrap_or_default(), files: Vec::new() };
        if sources.format == Format::Json {
            return Ok(sources);
        }
        // Each name is fetched once, which also ends a cycle.
        let mut seen = HashSet::new();
        let mut open = vec![(format!("schema-{id}"), root)];
        while let Some((_, last)) = open.last_mut() {
            let Some(reference) = last.references.as_mut().and_then(Vec::pop) else {
                sources.files.extend(open.pop().map(|(name, response)| (name, response.schema)));
                continue;
            };
            if seen.insert(reference.name.clone()) {
                if seen.len() > REFERENCES_MAX {
                    return Err(FetchError::Permanent(format!(
                        "it has more than {REFERENCES_MAX} references"
                    )));
                }
                let subject = utf8_percent_encode(&reference.subject, ESCAPED);
                let path = format!("subjects/{subject}/versions/{}", reference.version);
                open.push((reference.name, self.get(&path, &mut bytes).await?));
            }
        }
        Ok(sources)
    }

    /// `bytes` is the sum of the responses for one schema.
    async fn get(&self, path: &str, bytes: &mut usize) -> Result<Response, FetchError> {
        let failure = |reason: String| FetchError::Permanent(format!("{reason} (GET /{path})"));
        let body = self.client.get(&format!("{}/{path}", self.url)).await.map_err(|error| match error {
            FetchError::Permanent(reason) => failure(reason),
            temporary => temporary,
        })?;
        *bytes += body.len();
        if *bytes > BYTES_MAX {
            return Err(failure(format!("with its references it has more than {BYTES_MAX} bytes")));
        }
        serde_json::from_slice(&body).map_err(|error| failure(format!("the response is no schema: {error}")))
    }
}

/// The URL without `USER:PASSWORD@`, and that login. The last `@` ends it, because people do not escape their passwords.
pub fn split_login(url: &str) -> (String, Option<Secret>) {
    let Some((before, server)) = url.rsplit_once('@') else { return (url.to_owned(), None) };
    let (scheme, login) = before.split_once("://").unwrap_or(("", before));
    (format!("{scheme}://{server}"), Some(percent_decode_str(login).decode_utf8_lossy().as_ref().into()))
}
