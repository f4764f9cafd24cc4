//! Makes the client for `remote.storage.url`, and turns its errors into lines that can be shown.
//!
//! Without credentials, `object_store` asks the cloud's metadata address. So the function for each cloud
//! repeats the conditions under which the crate's builder chooses another source, and builds no client if
//! none holds, unless `remote.storage.instance.credentials` is set.

mod credentials;
mod error;
pub mod lifecycle;
mod warning;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::sys::files::{private, read};
use ketcd_base::types::task;
use ketcd_base::types::text::{printable, shortened};
use ketcd_base::warn;
use ketcd_config::StoreConfig;
use ketcd_config::url::{Url, is_name};
use ketcd_security::{Secret, http};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};

use self::credentials::Entries;
use self::error::{BuildError, CredentialsError, SetupError};
use self::lifecycle::LifecycleReader;
pub use self::warning::SetupWarning;
use super::backup;

/// Callers repeat their work anyway, and a lasting failure should be reported soon.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(50),
        max_backoff: Duration::from_millis(500),
        base: 2.0,
    },
    max_retries: 2,
    retry_timeout: Duration::from_secs(5),
};

const CREDENTIALS_FILE: &str = "remote.storage.credentials.file";

/// Whether uploads to a relative of S3 have the header with a checksum.
#[derive(Debug, Clone, Default)]
pub enum Checksums {
    #[default]
    Sent,
    /// The store has answered one with this error.
    Refused(String),
}

/// Whether a failed upload with this `cause` shows that the store does not support checksums.
pub(super) fn refuses_checksums(cause: &str) -> bool {
    let cause = cause.to_ascii_lowercase();
    let has_any = |words: &[&str]| words.iter().any(|word| cause.contains(word));

    let is_unknown =
        has_any(&["checksum", "notimplemented", "invalidargument", "invalidrequest", "supported"]);
    let is_wrong = has_any(&["baddigest", "match"]);
    cause.starts_with("501") || (cause.starts_with("400") && is_unknown && !is_wrong)
}

/// A client of the store. It does not implement `Debug`, because the `Debug` output of `object_store` shows
/// credentials.
pub struct Connection {
    /// The objects below the URL's prefix.
    pub(super) objects: Arc<dyn ObjectStore>,
    parts: Option<Arc<dyn MultipartStore>>,
    pub(super) lifecycle: Option<LifecycleReader>,
    pub(super) warnings: Vec<SetupWarning>,
    secrets: Vec<Secret>,
    /// The path of a store that is a folder.
    folder: Option<PathBuf>,
}

impl Connection {
    /// Fails if the store is a folder that has vanished. A write would create it again, on the disk below a
    /// lost volume or in a data directory that was removed.
    pub(super) async fn check_folder(&self) -> object_store::Result<()> {
        let Some(folder) = self.folder.clone() else { return Ok(()) };
        match task::spawn_blocking(move || read::is_directory(&folder)).await {
            Ok(true) => Ok(()),
            _ => {
                Err(object_store::Error::Generic { store: "folder", source: "the folder is missing".into() })
            }
        }
    }

    /// Keeps other users of the machine out of the backups, which have the credentials of users, and out of
    /// the backup `name` if it exists. It does nothing unless the store is a folder. A folder that has no
    /// modes, such as some network shares, still gets its backups.
    pub(super) async fn restrict_backups(&self, name: &str) {
        let Some(folder) = &self.folder else { return };
        let [backups, file] = [backup::FOLDER, name].map(|name| folder.join(name));
        let restrict = move || private::create_directory(&backups).and_then(|()| private::restrict(&file));
        if let Ok(Err(error)) = task::spawn_blocking(restrict).await {
            warn!(folder = %folder.display(), %error, "other users may be able to read the backups");
        }
    }

    /// The calls for the single parts of an upload, which a folder lacks.
    pub(super) fn parts(&self) -> object_store::Result<&dyn MultipartStore> {
        self.parts
            .as_deref()
            .ok_or_else(|| object_store::Error::NotSupported { source: "a folder has no parts".into() })
    }

    /// The cause of an error in one short line, without credentials.
    pub fn describe(&self, error: &object_store::Error) -> String {
        shown(cause(error), &self.secrets)
    }
}

/// Reads files and the environment, but does not call the store.
pub fn connect(config: &StoreConfig, checksums: &Checksums) -> Result<Connection, SetupError> {
    let url = config.url.as_deref().ok_or(SetupError::NoUrl)?;
    let url = Url::parse(url).map_err(|rule| SetupError::InvalidUrl { rule: rule.to_string() })?;
    let (variables, build): (_, fn(&Cloud<'_>) -> Built) = match url.scheme {
        "s3" => ("AWS_", s3),
        "gs" => ("GOOGLE_", gcs),
        "az" => ("AZURE_", azure),
        "file" => return folder(&format!("/{}", url.path)),
        _ => return Err(SetupError::UnknownScheme),
    };

    http::install_crypto_provider();
    let prefix = Path::parse(&url.path)?;
    let mut cloud = Cloud {
        config,
        checksums,
        bucket: url.host,
        prefix,
        entries: environment(variables),
        warnings: Vec::new(),
    };
    cloud.read_credentials()?;
    build(&cloud).map_err(|error| SetupError::Client { cause: shown(cause(&error), &cloud.secrets()) })
}

/// The folder is not created: if a volume is not mounted, records must not go to the disk below it.
fn folder(path: &str) -> Result<Connection, SetupError> {
    let failed =
        |error: &(dyn Error + 'static)| SetupError::Folder { path: path.to_owned(), cause: cause(error) };
    read::directory(path.as_ref()).map_err(|error| failed(&error))?;
    let folder = LocalFileSystem::new_with_prefix(path).map_err(|error| failed(&error))?;
    let objects = Arc::new(folder.with_fsync(true).with_automatic_cleanup(true));
    Ok(Connection {
        objects,
        parts: None,
        lifecycle: None,
        warnings: Vec::new(),
        secrets: Vec::new(),
        folder: Some(path.into()),
    })
}

fn environment(prefix: &str) -> Entries {
    let env: BTreeMap<String, String> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    credentials::of_environment(&env, prefix)
}

type Built = Result<Connection, BuildError>;

/// What the clients of all clouds are built from.
struct Cloud<'a> {
    config: &'a StoreConfig,
    checksums: &'a Checksums,
    bucket: &'a str,
    prefix: Path,
    /// The cloud's variables, and then the entries of the file.
    entries: Entries,
    warnings: Vec<SetupWarning>,
}

impl Cloud<'_> {
    fn entry(&self, wanted: &str) -> Option<&str> {
        self.entries.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| &**value)
    }

    fn read_credentials(&mut self) -> Result<(), SetupError> {
        if self.entry("aws_config_file").is_some() {
            self.warnings.push(SetupWarning::ConfigFileNotRead);
        }
        if let Some(path) = &self.config.credentials_file {
            return self.read_file(CREDENTIALS_FILE, path);
        }

        let Some(path) = self.entry("aws_shared_credentials_file").map(str::to_owned) else { return Ok(()) };
        let has_others =
            self.entry("aws_access_key_id").or(self.entry("aws_web_identity_token_file")).is_some();
        if has_others || self.config.instance_credentials {
            self.warnings.push(SetupWarning::SharedFileNotRead);
            return Ok(());
        }
        self.read_file("AWS_SHARED_CREDENTIALS_FILE", path.as_ref())
    }

    /// The credentials of the file replace all of the environment.
    fn read_file(&mut self, setting: &'static str, path: &std::path::Path) -> Result<(), SetupError> {
        let of_file = read::text(path)
            .map_err(CredentialsError::Unreadable)
            .and_then(|text| credentials::of_file(&text, self.entry("aws_profile")))
            .map_err(|cause| SetupError::CredentialsFile { setting, path: path.to_owned(), cause })?;

        self.entries.retain(|(name, _)| !credentials::is_identity(name));
        self.entries.extend(of_file);
        Ok(())
    }

    fn connection(&self, bucket: impl ObjectStore + MultipartStore) -> Connection {
        let store = Arc::new(PrefixStore::new(bucket, self.prefix.clone()));
        Connection {
            folder: None,
            objects: store.clone(),
            parts: Some(store),
            lifecycle: None,
            warnings: self.warnings.clone(),
            secrets: self.secrets(),
        }
    }

    /// For the clouds to which `object_store` sends no checksums.
    fn connection_without_checksums(
        &self,
        credentials: &'static str,
        built: object_store::Result<impl ObjectStore + MultipartStore>,
    ) -> Built {
        let bucket =
            built.map_err(|error| BuildError::UnusableCredentials { credentials, cause: cause(&error) })?;
        let mut connection = self.connection(bucket);
        connection.warnings.push(SetupWarning::NoChecksums);
        Ok(connection)
    }

    fn options(&self) -> ClientOptions {
        let names = ["aws_endpoint_url_s3", "endpoint_url", "endpoint", "aws_endpoint_url", "aws_endpoint"];
        let endpoint =
            self.config.endpoint.as_deref().or_else(|| names.iter().find_map(|name| self.entry(name)));
        let is_plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
        // On a system without CA certificates the client cannot be built otherwise, even if it never uses
        // TLS.
        let lacks_authorities = is_plain && rustls_native_certs::load_native_certs().certs.is_empty();
        ClientOptions::new()
            .with_allow_http(is_plain)
            .with_no_system_certificates(lacks_authorities)
            // Each call has its own deadline.
            .with_timeout_disabled()
    }

    /// Gives a builder the entries that it knows, and then the endpoint.
    fn configure<B, K: FromStr>(&self, builder: B, set: fn(B, K, String) -> B, endpoint: K) -> B {
        let known = self.entries.iter().filter_map(|(name, value)| Some((name.parse().ok()?, &**value)));
        let endpoint = self.config.endpoint.as_ref().map(|url| (endpoint, url.trim_end_matches('/')));
        known.chain(endpoint).fold(builder, |builder, (key, value)| set(builder, key, value.to_owned()))
    }

    fn require_credentials(&self, are_given: bool, wanted: &'static str) -> Result<(), SetupError> {
        match &self.config.credentials_file {
            _ if are_given => Ok(()),
            Some(path) => Err(SetupError::CredentialsFile {
                setting: CREDENTIALS_FILE,
                path: path.clone(),
                cause: CredentialsError::Incomplete { wanted },
            }),
            None if self.config.instance_credentials => Ok(()),
            None => Err(SetupError::NoCredentials),
        }
    }

    /// The longest comes first, because it may contain another one.
    fn secrets(&self) -> Vec<Secret> {
        let values =
            self.entries.iter().filter(|(name, _)| credentials::is_secret(name)).map(|(_, value)| &**value);
        let signatures =
            values.clone().flat_map(|sas| sas.split(['?', '&'])).filter_map(|part| part.strip_prefix("sig="));
        let mut secrets: Vec<&str> = values.chain(signatures).filter(|secret| secret.len() > 2).collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets.into_iter().map(|secret| secret.to_owned().into()).collect()
    }
}

fn s3(cloud: &Cloud<'_>) -> Built {
    use AmazonS3ConfigKey::{
        AccessKeyId, Region, RoleArn, S3Endpoint, SecretAccessKey, Token, WebIdentityTokenFile,
    };

    // The signature covers the same digest, for stores that ignore the checksum.
    let mut builder = AmazonS3Builder::new().with_disable_bulk_delete(true);
    if matches!(cloud.checksums, Checksums::Sent) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let builder = builder.with_client_options(cloud.options()).with_retry(RETRY);
    let builder = cloud.configure(builder, AmazonS3Builder::with_config, S3Endpoint);
    let builder = cloud.config.region.iter().fold(builder, AmazonS3Builder::with_region);

    let value = |key| builder.get_config_value(&key);
    let has = |key| value(key).is_some();
    let are_given = (has(AccessKeyId) && has(SecretAccessKey)) || (has(WebIdentityTokenFile) && has(RoleArn));
    let ignores_role = has(RoleArn) && (has(AccessKeyId) || !has(WebIdentityTokenFile));
    if let Err(error) = cloud.require_credentials(are_given, "aws_access_key_id and aws_secret_access_key") {
        return Err(if ignores_role { BuildError::RoleNotAssumed } else { error.into() });
    }

    // These go into headers, where the crate does not expect other characters.
    let is_odd = |key| value(key).is_some_and(|text| !text.bytes().all(|byte| byte.is_ascii_graphic()));
    if is_odd(AccessKeyId) || is_odd(Token) || value(Region).is_some_and(|region| !is_name(&region)) {
        return Err(BuildError::InvalidCharacter);
    }

    let bucket = builder.with_bucket_name(cloud.bucket).build()?;
    let mut connection = cloud.connection(bucket.clone());
    connection.lifecycle =
        Some(LifecycleReader { bucket, prefix: cloud.prefix.clone(), options: cloud.options() });
    if ignores_role {
        connection.warnings.push(SetupWarning::RoleNotAssumed);
    }
    if let Checksums::Refused(cause) = cloud.checksums {
        connection.warnings.push(SetupWarning::ChecksumsRefused { cause: cause.clone() });
    }
    Ok(connection)
}

fn gcs(cloud: &Cloud<'_>) -> Built {
    use GoogleConfigKey::{ApplicationCredentials, BaseUrl, ServiceAccount, ServiceAccountKey};
    let builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    let builder = builder.with_client_options(cloud.options()).with_retry(RETRY);
    let builder = cloud.configure(builder, GoogleCloudStorageBuilder::with_config, BaseUrl);
    let has = |key| builder.get_config_value(&key).is_some();
    let are_given = has(ServiceAccountKey) || has(ServiceAccount) || has(ApplicationCredentials);
    cloud.require_credentials(are_given, "the JSON key of a service account")?;
    cloud.connection_without_checksums(
        "the key of the service account",
        builder.with_bucket_name(cloud.bucket).build(),
    )
}

fn azure(cloud: &Cloud<'_>) -> Built {
    use AzureConfigKey::{
        AccessKey, AccountName, AuthorityId, ClientId, ClientSecret, Endpoint, FederatedTokenFile, SasKey,
    };
    let builder = MicrosoftAzureBuilder::new().with_client_options(cloud.options()).with_retry(RETRY);
    let builder = cloud.configure(builder, MicrosoftAzureBuilder::with_config, Endpoint);
    let has = |key| builder.get_config_value(&key).is_some();
    let is_application = has(ClientId) && has(AuthorityId) && (has(FederatedTokenFile) || has(ClientSecret));
    cloud.require_credentials(has(AccessKey) || has(SasKey) || is_application, "account_key or sas_token")?;
    if !builder.get_config_value(&AccountName).is_some_and(|name| is_name(&name)) {
        return Err(BuildError::NoAccount);
    }
    // Another type, which a variable can set, could choose the metadata address although there is a key.
    let builder = builder.with_credential_type("auto");
    cloud.connection_without_checksums(
        "the credentials for Azure",
        builder.with_container_name(cloud.bucket).build(),
    )
}

/// The innermost error. The outer ones have URLs and times, and most of a response's body repeats the request
/// with its credentials.
fn cause(error: &(dyn Error + 'static)) -> String {
    let text =
        std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error).to_string();
    let Some((_, response)) = text.split_once("Server returned ") else { return text };
    let status = response.trim_start_matches("non-2xx status code: ").split(':').next();
    let element = |tag| response.split_once(tag)?.1.split(['<', '\n']).next();
    [status, element("<Code>"), element("<Message>")].into_iter().flatten().collect::<Vec<_>>().join(": ")
}

fn shown(text: String, secrets: &[Secret]) -> String {
    let text = secrets.iter().fold(text, |text, secret| text.replace(secret.reveal(), "(hidden)"));
    printable(&shortened(&text, 300)).into_owned()
}
