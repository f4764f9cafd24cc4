//! The JAAS file that an option of the JVM names: `KAFKA_OPTS=-Djava.security.auth.login.config=FILE`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::JaasConfig;
use super::reader::{Reader, Syntax, SyntaxError};
use crate::sasl::Mechanism;

/// The variables whose options Kafka's scripts pass to the JVM, the one that wins first.
const VARIABLES: [&str; 3] = ["KAFKA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS"];
const PROPERTY: &str = "java.security.auth.login.config";

#[derive(Debug, thiserror::Error)]
pub enum JaasFileError {
    #[error("the JAAS file {} cannot be read: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: io::Error },
    #[error("the JAAS file {} {mistake}, in line {line}", path.display())]
    Malformed { path: PathBuf, mistake: SyntaxError, line: usize },
}

/// Where the file is.
pub struct JaasLocation {
    pub variable: &'static str,
    pub path: PathBuf,
    /// All `-DNAME=VALUE` of the variable. Values in the file refer to them as `${NAME}`.
    properties: BTreeMap<String, String>,
}

impl JaasLocation {
    /// The file that a line of a properties file names, as the option of the JVM would.
    pub fn in_properties(properties: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self {
            variable: PROPERTY,
            path: properties.get(PROPERTY)?.into(),
            properties: properties.clone(),
        })
    }

    pub fn find(env: &BTreeMap<String, String>) -> Option<Self> {
        VARIABLES.into_iter().find_map(|variable| {
            let properties = system_properties(env.get(variable)?);
            // With a second `=`, Java reads no other files beside this one.
            let url = properties.get(PROPERTY)?.trim_start_matches('=');
            let path = url.strip_prefix("file:").unwrap_or(url).into();
            Some(Self { variable, path, properties })
        })
    }

    pub fn load(&self, read: impl Fn(&Path) -> io::Result<String>) -> Result<JaasFile, JaasFileError> {
        let text =
            read(&self.path).map_err(|cause| JaasFileError::Unreadable { path: self.path.clone(), cause })?;

        let mut reader = Reader::new(&text, Syntax::Java);
        let mut sections = reader.sections().map_err(|mistake| {
            let line = text.strip_suffix(reader.rest()).unwrap_or_default().split('\n').count();
            JaasFileError::Malformed { path: self.path.clone(), mistake, line }
        })?;

        for value in sections.values_mut().flatten().flat_map(|entry| entry.options.values_mut()) {
            for (name, property) in &self.properties {
                *value = value.reveal().replace(&format!("${{{name}}}"), property).into();
            }
        }
        Ok(JaasFile { sections })
    }
}

fn system_properties(options: &str) -> BTreeMap<String, String> {
    let unquoted = options.replace(['"', '\''], "");
    let properties =
        unquoted.split_whitespace().filter_map(|option| option.strip_prefix("-D")?.split_once('='));
    properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The entries of each section.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JaasFile {
    sections: BTreeMap<String, Vec<JaasConfig>>,
}

impl JaasFile {
    pub fn of_listener(&self, listener: &str, mechanism: Mechanism) -> Option<JaasConfig> {
        let own = self.sections.get(&format!("{}.KafkaServer", listener.to_lowercase()));
        entry_for(own.or_else(|| self.sections.get("KafkaServer"))?, mechanism)
    }

    /// The login of Kafka's brokers at ZooKeeper.
    pub fn of_zookeeper_client(&self) -> Option<&JaasConfig> {
        self.sections.get("Client")?.first()
    }

    pub fn of_client(&self, mechanism: Mechanism) -> Option<JaasConfig> {
        entry_for(self.sections.get("KafkaClient")?, mechanism)
    }
}

/// The options of the mechanism's module. In Java the modules of a section share their logins, so another one
/// may provide that.
fn entry_for(section: &[JaasConfig], mechanism: Mechanism) -> Option<JaasConfig> {
    let module = match mechanism {
        Mechanism::Plain => "PlainLoginModule",
        Mechanism::Scram(_) => "ScramLoginModule",
        Mechanism::OauthBearer => "OAuthBearerLoginModule",
    };

    let with_login = section.iter().find(|entry| entry.get("username").is_some()).or(section.first())?;
    let mut options = with_login.options.clone();
    options.retain(|name, _| name == "username" || name == "password");

    for entry in section.iter().rev().filter(|entry| entry.module == module) {
        options.extend(entry.options.clone());
    }
    Some(JaasConfig { module: module.to_owned(), options })
}
