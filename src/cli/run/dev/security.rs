//! `ketcd dev --tls --sasl`: a CA, a certificate and a user in the data directory, and settings for clients.

use std::path::{Path, PathBuf};

use ketcd_base::sys;
use ketcd_base::sys::files::small_file::{create_directory_of, replace_secret};
use ketcd_config::{Entry, LoadOptions, inspect};
use ketcd_security::kept_password;
use ketcd_security::sasl::listener::SecurityProtocol;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

use crate::prelude::*;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// The user that is created.
const USER: &str = "admin";
const INITIAL_USERS: &str = "scram.initial.users";
const MECHANISM: &str = "PLAIN";

/// The files, all below `security/` in the data directory.
#[derive(Debug, Clone)]
pub struct DevSecurity {
    folder: PathBuf,
    /// The protocol of the listener.
    pub protocol: SecurityProtocol,
}

impl DevSecurity {
    /// `None` if neither option is set.
    pub fn new(data: &Path, tls: bool, sasl: bool) -> Option<Self> {
        let protocol = match (tls, sasl) {
            (false, false) => return None,
            (true, false) => SecurityProtocol::Ssl,
            (false, true) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        };
        // Clients read the settings from other directories.
        let folder = std::path::absolute(data).unwrap_or_else(|_| data.to_owned()).join("security");
        Some(Self { folder, protocol })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The settings for librdkafka, which `kcat -F` reads.
    pub fn librdkafka(&self) -> PathBuf {
        self.file("client/librdkafka.conf")
    }

    /// The settings for the Java client.
    pub fn java(&self) -> PathBuf {
        self.file("client/java.properties")
    }

    /// Creates missing files, and adds the broker's settings to `options`.
    pub fn prepare(&self, options: &mut LoadOptions) -> Outcome {
        let failed = |error: String| Error::failure(format!("{}: {error}", self.folder.display()));
        create_directory_of(&self.librdkafka()).map_err(|error| failed(error.to_string()))?;
        if self.protocol.has_tls() && !sys::files::read::exists(&self.file("broker.pem")) {
            self.create_certificates().map_err(failed)?;
        }
        let own_users = inspect(options).0.text(INITIAL_USERS).unwrap_or_default();
        let own_password = password_in_list(&own_users);
        let password = match own_password {
            Some(password) => password.to_owned(),
            None => kept_password(&self.file("password")).map_err(|error| failed(error.to_string()))?,
        };
        self.write_client_settings(&password).map_err(|error| failed(error.to_string()))?;
        let path = |name: &str| self.file(name).display().to_string();
        let mut keys = Vec::new();
        if self.protocol.has_tls() {
            keys.push(("ssl.keystore.location", path("broker.pem")));
            keys.push(("ssl.truststore.location", path("ca.pem")));
        }
        if self.protocol.has_sasl() {
            if own_password.is_none() {
                options.set.push(format!("{INITIAL_USERS}={USER}={password},{own_users}"));
            }
            // The entry lists no users, because then only those could log in with PLAIN.
            let login = format!("PlainLoginModule required username=\"{USER}\" password=\"{password}\";");
            keys.extend([
                ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN".to_owned()),
                ("sasl.mechanism.inter.broker.protocol", MECHANISM.to_owned()),
                ("sasl.jaas.config", login),
                // The password of the client files must be right, whatever the data directory contains.
                ("scram.initial.users.update", "true".to_owned()),
                // Users have full access to resources that have no ACL.
                ("authorizer.class.name", AUTHORIZER.to_owned()),
                ("super.users", format!("User:{USER}")),
                ("allow.everyone.if.no.acl.found", "true".to_owned()),
            ]);
        }
        let flag = if self.protocol.has_tls() { "--tls" } else { "--sasl" };
        options.flags.extend(keys.into_iter().map(|(key, value)| Entry::of_flag(flag, key, value)));
        Ok(())
    }

    fn create_certificates(&self) -> Result<(), String> {
        let text = |error: rcgen::Error| error.to_string();
        let key = KeyPair::generate().map_err(text)?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // Python refuses a CA without this extension, and a certificate that does not name the CA's key.
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.distinguished_name.push(DnType::CommonName, "ketcd dev");
        let authority = params.self_signed(&key).map_err(text)?.pem();
        let issuer = Issuer::new(params, key);
        let key = KeyPair::generate().map_err(text)?;
        let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let mut params =
            CertificateParams::new([&names[..], &[sys::host::host_name()]].concat()).map_err(text)?;
        params.distinguished_name.push(DnType::CommonName, "broker");
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &issuer).map_err(text)?.pem();
        let write = |name: &str, text: &str| {
            replace_secret(&self.file(name), text.as_bytes()).map_err(|error| error.to_string())
        };
        write("ca.pem", &authority)?;
        write("broker.pem", &format!("{}{certificate}", key.serialize_pem()))
    }

    fn write_client_settings(&self, password: &str) -> std::io::Result<()> {
        let mut java = format!("security.protocol={}\n", self.protocol.name());
        let mut librdkafka = java.clone();
        if self.protocol.has_tls() {
            let authority = self.file("ca.pem");
            let authority = authority.display();
            java += &format!("ssl.truststore.type=PEM\nssl.truststore.location={authority}\n");
            librdkafka += &format!("ssl.ca.location={authority}\n");
        }
        if self.protocol.has_sasl() {
            java += &format!(
                "sasl.mechanism={MECHANISM}\n\
                 sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
                 username=\"{USER}\" password=\"{password}\";\n"
            );
            librdkafka +=
                &format!("sasl.mechanism={MECHANISM}\nsasl.username={USER}\nsasl.password={password}\n");
        }
        replace_secret(&self.java(), java.as_bytes())?;
        replace_secret(&self.librdkafka(), librdkafka.as_bytes())
    }
}

/// The password that a value of `scram.initial.users` gives to [`USER`].
fn password_in_list(users: &str) -> Option<&str> {
    users.split([',', '\n']).find_map(|entry| entry.trim().strip_prefix(USER)?.strip_prefix('='))
}
