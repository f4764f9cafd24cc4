//! `${env:NAME}`, `${file:PATH}`, `${file:PATH:KEY}`, `${directory:DIR:FILE}` in values of files, environment
//! and flags.
//!
//! Never in dynamic values: those come from clients, which must not be able to read the broker's files
//! (rule X18).

use std::collections::BTreeMap;
use std::path::Path;

use ketcd_security::password_in;

use super::origin::ReadText;
use super::properties;
use super::template::{Pod, TEMPLATE_KEYS, push_value};

/// Other names of the kinds of placeholders: with `config.providers.secrets.class=..DirectoryConfigProvider`,
/// `${secrets:` is `${directory:`.
#[derive(Debug, Default)]
pub struct Providers(BTreeMap<String, &'static str>);

impl Providers {
    /// Remembers the name if the setting gives one to a class that is built in.
    pub fn add(&mut self, key: &str, value: &str) -> bool {
        let kind = match value.trim().rsplit('.').next() {
            Some("EnvVarConfigProvider") => "env",
            Some("FileConfigProvider") => "file",
            Some("DirectoryConfigProvider") => "directory",
            _ => return false,
        };
        let name = key.strip_prefix("config.providers.").and_then(|rest| rest.strip_suffix(".class"));
        self.0.extend(name.map(|name| (name.to_owned(), kind)));
        name.is_some()
    }

    /// Returns `text` with the built-in names.
    pub fn rename(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (name, kind)| {
            text.replace(&format!("${{{name}:"), &format!("${{{kind}:"))
        })
    }
}

/// Returns the text of a value of `key` with its templates and placeholders filled in. The value of a
/// placeholder may contain templates.
pub fn fill_in(
    key: &str,
    text: &str,
    env: &BTreeMap<String, String>,
    read: &ReadText,
) -> Result<String, String> {
    if !TEMPLATE_KEYS.contains(&key) {
        return resolve(text, env, read);
    }
    let pod = Pod::new(env, read);
    pod.resolve(&resolve(&pod.resolve(text)?, env, read)?)
}

/// Replaces every placeholder of `text`. A `${..}` without a colon stays as it is, as in Kafka.
pub fn resolve(text: &str, env: &BTreeMap<String, String>, read: &ReadText) -> Result<String, String> {
    let mut resolved = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let Some((inside, behind)) = after.split_once('}') else { break };
        resolved.push_str(before);
        match inside.split_once(':') {
            Some((provider, argument)) => push_value(&mut resolved, &provide(provider, argument, env, read)?),
            None => resolved.extend(["${", inside, "}"]),
        }
        rest = behind;
    }
    resolved.push_str(rest);
    Ok(resolved)
}

fn provide(
    provider: &str,
    argument: &str,
    env: &BTreeMap<String, String>,
    read: &ReadText,
) -> Result<String, String> {
    match provider {
        "env" => {
            let name = argument.trim_start_matches(':');
            env.get(name).cloned().ok_or_else(|| format!("names {name}, which the environment does not have"))
        }
        "file" => match argument.rsplit_once(':') {
            Some((path, key)) => property(path, key, read),
            None => read_trimmed(argument, read),
        },
        "directory" => {
            let (directory, file) = argument.rsplit_once(':').unwrap_or((argument, ""));
            read_trimmed(&format!("{directory}/{file}"), read)
        }
        other => {
            Err(format!("has a placeholder of the unknown kind {other:?} (known: env, file, directory)"))
        }
    }
}

fn read_file(path: &str, read: &ReadText) -> Result<String, String> {
    read(Path::new(path)).map_err(|error| format!("names {path}, which cannot be read: {error}"))
}

fn read_trimmed(path: &str, read: &ReadText) -> Result<String, String> {
    Ok(password_in(&read_file(path, read)?).to_owned())
}

fn property(path: &str, key: &str, read: &ReadText) -> Result<String, String> {
    properties::read(path, &read_file(path, read)?, &mut Vec::new())
        .into_iter()
        .rfind(|entry| entry.name == key)
        .map(|entry| entry.value)
        .ok_or_else(|| format!("names {key} of {path}, which is not there"))
}
