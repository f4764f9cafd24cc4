//! Fetches a schema and those that it refers to, with Confluent's API.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::try_join_all;
use hyper::Uri;
use ketcd_security::Secret;
use ketcd_security::client::{ClientSecurity, ClientSettings};
use ketcd_security::http::{FetchError, HttpClient};
use ketcd_security::tls::{Pem, TlsSettings};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use super::{Cause, RegistrySettings, SchemaError, SchemaId, short};

/// The most references of a schema, direct or not. This also limits their depth.
pub const REFERENCES_MAX: usize = 100;
/// The most text of a schema with its references.
const BYTES_MAX: usize = 1 << 20;
/// The most requests for one schema at a time.
const CONCURRENT_MAX: usize = 8;
/// The time for one response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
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

/// Encoding needs more of a schema, and what decoding does not need must not make it fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Decoding,
    Encoding,
}

/// The texts of a schema.
pub struct Sources {
    pub format: Format,
    pub purpose: Purpose,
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
pub struct Response {
    /// Only the version of a subject has it.
    pub id: Option<u32>,
    #[serde(skip)]
    bytes: usize,
    schema: String,
    schema_type: Option<Format>,
    references: Option<Vec<Reference>>,
}

impl Response {
    fn references(&self) -> impl Iterator<Item = (String, Reference)> {
        self.references.iter().flatten().map(|reference| (reference.name.clone(), reference.clone()))
    }
}

#[derive(Clone, Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

pub struct Registry {
    /// This has no login and no slash at its end.
    url: String,
    client: HttpClient,
    pub timeout: Duration,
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
        Ok(Self { url: url.trim_end_matches('/').to_owned(), client, timeout: RESPONSE_TIMEOUT })
    }

    pub async fn by_id(&self, id: SchemaId) -> Result<Response, SchemaError> {
        self.schema(match id {
            SchemaId::Number(number) => format!("schemas/ids/{number}"),
            SchemaId::Guid(guid) => format!("schemas/guids/{guid}"),
        })
        .await
    }

    pub async fn latest(&self, subject: &str) -> Result<Response, SchemaError> {
        self.schema(format!("subjects/{}/versions/latest", utf8_percent_encode(subject, ESCAPED))).await
    }

    /// The subjects that have this schema. Not every registry tells them.
    pub async fn subjects_of(&self, id: SchemaId) -> Vec<String> {
        #[derive(Deserialize)]
        struct Version {
            subject: String,
        }

        let body = self.get(&format!("schemas/ids/{id}/versions?deleted=true")).await.unwrap_or_default();
        let versions: Vec<Version> = serde_json::from_slice(&body).unwrap_or_default();
        versions.into_iter().map(|version| version.subject).collect()
    }

    /// Adds the references to a schema.
    pub async fn sources(&self, root: Response, purpose: Purpose) -> Result<Sources, SchemaError> {
        let mut sources =
            Sources { format: root.schema_type.unwrap_or_default(), purpose, files: Vec::new() };
        if sources.format != Format::Json || purpose == Purpose::Encoding {
            let mut referred = self.referred_by(&root).await?;
            add_in_order("ketcd-schema".to_owned(), root, &mut referred, &mut sources.files);
        }
        Ok(sources)
    }

    /// Each name is fetched once, which also ends a cycle.
    async fn referred_by(&self, root: &Response) -> Result<HashMap<String, Response>, SchemaError> {
        let mut fetched = HashMap::new();
        let mut wanted: BTreeMap<_, _> = root.references().collect();
        let mut bytes = root.bytes;
        while !wanted.is_empty() {
            if fetched.len() + wanted.len() > REFERENCES_MAX {
                return Err(Cause::Data.error(format!("it has more than {REFERENCES_MAX} references")));
            }

            let next: Vec<Reference> = wanted.values().take(CONCURRENT_MAX).cloned().collect();
            let requests: Vec<_> = next.iter().map(|reference| self.schema(path_of(reference))).collect();
            let responses = try_join_all(requests).await?;
            for (reference, response) in next.into_iter().zip(responses) {
                bytes += response.bytes;
                wanted.extend(response.references());
                fetched.insert(reference.name, response);
            }
            wanted.retain(|name, _| !fetched.contains_key(name));

            if bytes > BYTES_MAX {
                return Err(
                    Cause::Data.error(format!("with its references it has more than {BYTES_MAX} bytes"))
                );
            }
        }
        Ok(fetched)
    }

    async fn schema(&self, path: String) -> Result<Response, SchemaError> {
        let body = self.get(&path).await?;
        match serde_json::from_slice(&body) {
            Ok(response) => Ok(Response { bytes: body.len(), ..response }),
            Err(error) => {
                Err(Cause::Refused.error(short(&format!("the response is no schema: {error} (GET /{path})"))))
            }
        }
    }

    async fn get(&self, path: &str) -> Result<Vec<u8>, SchemaError> {
        let url = format!("{}/{path}", self.url);
        let late = |_| Err(FetchError::Temporary(format!("no response within {:?}", self.timeout)));
        let body = tokio::time::timeout(self.timeout, self.client.get(&url)).await.unwrap_or_else(late);

        body.map_err(|error| match cause_of(&error) {
            Cause::Outage => Cause::Outage
                .error(format!("the schema registry is not available: {}", short(&error.to_string()))),
            cause => cause.error(short(&format!("{error} (GET /{path})"))),
        })
    }
}

fn cause_of(error: &FetchError) -> Cause {
    match error {
        FetchError::Temporary(_) => Cause::Outage,
        FetchError::NotFound { content } if is_wrong_server(content) => Cause::Outage,
        FetchError::NotFound { .. } => Cause::NotFound,
        FetchError::TooLarge => Cause::Data,
        FetchError::Permanent(_) => Cause::Refused,
    }
}

/// A registry says what it lacks by a code such as 40403. Any other content, or none, comes from a proxy or
/// from a wrong path.
fn is_wrong_server(content: &[u8]) -> bool {
    let Ok(error) = serde_json::from_slice::<serde_json::Value>(content) else { return true };
    let code = error.get("error_code").and_then(serde_json::Value::as_u64);
    code.is_none_or(|code| code == 404)
}

/// Records outlive a version that was soft-deleted.
fn path_of(reference: &Reference) -> String {
    let subject = utf8_percent_encode(&reference.subject, ESCAPED);
    format!("subjects/{subject}/versions/{}?deleted=true", reference.version)
}

/// Adds a file after those that it refers to.
fn add_in_order(
    name: String,
    file: Response,
    left: &mut HashMap<String, Response>,
    files: &mut Vec<(String, String)>,
) {
    for reference in file.references.into_iter().flatten() {
        if let Some(referred) = left.remove(&reference.name) {
            add_in_order(reference.name, referred, left, files);
        }
    }
    files.push((name, file.schema));
}

/// The URL without `USER:PASSWORD@`, and that login. The last `@` ends it, because people do not escape their
/// passwords.
pub fn split_login(url: &str) -> (String, Option<Secret>) {
    let Some((before, server)) = url.rsplit_once('@') else { return (url.to_owned(), None) };
    let (scheme, login) = before.split_once("://").unwrap_or(("", before));
    (format!("{scheme}://{server}"), Some(percent_decode_str(login).decode_utf8_lossy().as_ref().into()))
}
