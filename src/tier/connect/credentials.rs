//! Reads the credentials for a store from a file and from the environment.

use std::collections::BTreeMap;

use super::error::CredentialsError;

/// Values by their names in lower case, which are the keys of `object_store`.
pub type Entries = Vec<(String, String)>;

/// Pairs each name in Azure's connection strings and tools with the name that `object_store` uses for it.
const ALIASES: [(&str, &str); 6] = [
    ("accountname", "account_name"),
    ("accountkey", "account_key"),
    ("sharedaccesssignature", "sas_token"),
    ("blobendpoint", "endpoint"),
    ("azure_storage_account", "account_name"),
    ("azure_storage_key", "account_key"),
];

/// Whether the entry of this name must not be shown. The path of a file may.
pub fn is_secret(name: &str) -> bool {
    ["key", "secret", "token"].iter().any(|word| name.contains(word)) && !name.ends_with("_file")
}

/// Whether the entry of this name says who the broker is. Keys that encrypt objects do not.
pub fn is_identity(name: &str) -> bool {
    let identifies =
        is_secret(name) || ["token", "credential", "service_account"].iter().any(|word| name.contains(word));
    identifies && !name.contains("sse_") && !name.contains("encryption")
}

/// The variables whose names begin with `prefix`.
pub fn of_environment(env: &BTreeMap<String, String>, prefix: &str) -> Entries {
    let chosen = env.iter().filter(|(name, _)| name.starts_with(prefix));
    chosen.filter_map(|(name, value)| entry(name, value)).collect()
}

/// Reads Google's JSON key, AWS's file, a file of variables or Azure's connection string. Of several profiles
/// it takes `profile`, else the default one.
pub fn of_file(text: &str, profile: Option<&str>) -> Result<Entries, CredentialsError> {
    if text.trim_start().starts_with('{') {
        return Ok(vec![("service_account_key".to_owned(), text.replace(char::is_control, " "))]);
    }

    let mut profiles = BTreeMap::<&str, Entries>::new();
    let mut current = "default";
    let text = text.replace("\r\n", "\n");
    for (line, number) in
        text.split(['\n', '\r']).map(without_comment).zip(1..).filter(|(line, _)| !line.is_empty())
    {
        if let Some(title) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            current = title.trim().trim_start_matches("profile ").trim();
            continue;
        }

        let is_connection_string = line.contains("AccountName=") || line.contains("SharedAccessSignature=");
        let line = if is_connection_string { line.trim_end_matches(['"', '\'']) } else { line };
        for part in line.split_terminator(|letter| is_connection_string && letter == ';') {
            let (name, value) =
                part.split_once(['=', ':']).ok_or(CredentialsError::NoValue { line: number })?;
            profiles.entry(current).or_default().extend(entry(name.trim_start_matches("export "), value));
        }
    }

    if profiles.len() <= 1 && (profile.is_none() || current == "default") {
        return Ok(profiles.into_values().flatten().collect());
    }
    let profile = profile.unwrap_or("default");
    profiles.remove(profile).ok_or_else(|| CredentialsError::NoProfile(profile.to_owned()))
}

/// A comment begins a line or follows white space, but not as the first word of a value or inside of quotes.
fn without_comment(line: &str) -> &str {
    let before = line.match_indices(['#', ';']).map(|(at, _)| line.split_at(at).0).find(|before| {
        let is_value = before.split_once('=').is_some_and(|(_, value)| value.trim().is_empty());
        let is_quoted = before.matches(['"', '\'']).count() % 2 == 1;
        before.is_empty() || (before.ends_with(char::is_whitespace) && !is_value && !is_quoted)
    });
    before.unwrap_or(line).trim()
}

/// An empty value counts as not set.
fn entry(name: &str, value: &str) -> Option<(String, String)> {
    let name = name.trim().to_ascii_lowercase();
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(&*name, |(_, name)| name);
    let value = value.trim();
    let value = ['"', '\'']
        .iter()
        .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote))
        .unwrap_or(value);
    (!value.is_empty()).then(|| (name.to_owned(), value.to_owned()))
}
