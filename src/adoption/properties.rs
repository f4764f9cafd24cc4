//! Reads some keys from the properties file of another program.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use ketcd_base::sys::files::read;
use ketcd_config::problem::Severity;
use ketcd_config::sources::placeholder::{self, Providers};
use ketcd_config::sources::properties;
use ketcd_config::{ConfigErrors, LoadOptions, Mode};
use ketcd_operations::{Error, Outcome};

/// Reads the keys that `is_wanted` accepts from another program's properties file, and fills in their
/// placeholders. The placeholders of other keys are not resolved, because they may name something that only
/// that program has. `refuse` reports the errors of a malformed file.
pub fn read_properties(
    path: &Path,
    is_wanted: impl Fn(&str) -> bool,
    refuse: impl FnOnce(&ConfigErrors) -> Error,
) -> Outcome<BTreeMap<String, String>> {
    let text = read::text(path).map_err(|error| Error::cannot_read(path, &error))?;
    let mut problems = Vec::new();
    let entries = properties::read(&path.display().to_string(), &text, &mut problems);
    if problems.iter().any(|problem| problem.severity == Severity::Error) {
        return Err(refuse(&ConfigErrors { problems }));
    }

    let mut values: BTreeMap<String, String> =
        entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
    let mut providers = Providers::default();
    values.retain(|key, value| !providers.add(key, value) && is_wanted(key));

    let process = LoadOptions::from_process(Mode::Broker, Arc::new(read::text));
    for (key, value) in &mut values {
        let filled = placeholder::resolve(&providers.rename(value.trim()), &process.env, &process.read);
        *value = filled.map_err(|why| Error::invalid(format!("{key} {why}")).at(path.display()))?;
    }
    Ok(values)
}
