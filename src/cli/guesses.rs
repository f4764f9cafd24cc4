//! Helps a user who guesses the name of a command. Common guesses work, and for the others the error names
//! the right command.
//!
//! People run a suggestion without reading its help. So a command or an option that deletes is never
//! suggested because of a similar spelling, but only for a word that asks for that deletion, such as `purge`.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// The commands that also work without the command above them.
const SHORTCUTS: &[(&str, &str)] = &[("produce", "topic"), ("consume", "topic"), ("health", "cluster")];

/// Options with a value that also work before the command, as in rpk.
const LEADING_OPTIONS: &[&str] = &[
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    "--bootstrap-servers",
    "--brokers",
    "-X",
    "--command-config",
    "--timeout",
    "-o",
    "--output",
];

/// The words of other tools: the command above them, the words, and the command that does their work.
const OTHER_NAMES: &[(&str, &[&str], &str)] = &[
    ("ketcd", &["server", "serve"], "broker"),
    ("ketcd", &["start", "run", "up"], "dev"),
    ("ketcd", &["status", "info"], "cluster"),
    ("ketcd", &["send", "write", "publish", "pub"], "topic produce"),
    ("ketcd", &["read", "tail", "subscribe", "sub"], "topic consume"),
    ("ketcd", &["topics", "ls"], "topic list"),
    ("ketcd", &["groups", "consumer-groups"], "group list"),
    ("ketcd", &["bench", "benchmark"], "perf produce"),
    ("topic", &["ls"], "topic list"),
    ("topic", &["add", "new"], "topic create"),
    ("topic", &["get", "info", "show"], "topic describe"),
    ("topic", &["add-partitions", "alter-config", "config", "edit", "set", "update"], "topic alter"),
    ("topic", &["send", "write", "publish"], "topic produce"),
    ("topic", &["read", "tail", "cat"], "topic consume"),
    ("topic", &["purge", "empty", "truncate", "trim-prefix", "delete-records"], "topic trim"),
    ("group", &["ls"], "group list"),
    ("group", &["get", "info", "show", "members"], "group describe"),
    ("group", &["offsets"], "group lag"),
    ("group", &["reset", "reset-offsets", "rewind"], "group seek"),
    ("cluster", &["info", "metadata", "describe", "list", "nodes"], "cluster brokers"),
    ("cluster", &["status", "check"], "cluster health"),
    ("user", &["create"], "user add"),
    ("acl", &["create"], "acl add"),
    ("config", &["get"], "config describe"),
    ("config", &["alter"], "config set"),
];

/// The commands and options that delete records, metadata or settings.
const DELETING: &[&str] = &[
    "delete",
    "trim",
    "unset",
    "unregister",
    "accept-loss",
    "repair",
    "abort",
    "restore",
    "--delete",
    "--delete-config",
    "--prune",
    "--remove-old",
];

/// The command that the first arguments name, and the position of the argument after them.
pub fn named<'c>(root: &'c Command, arguments: &[OsString]) -> (&'c Command, usize) {
    let mut command = root;
    let mut position = 1;
    while let Some(below) = arguments.get(position).and_then(|word| command.find_subcommand(word)) {
        command = below;
        position += 1;
    }
    (command, position)
}

/// Turns a shortcut, or options before the command, into the usual form. Returns whether `arguments` have
/// changed.
pub fn make_usual(root: &Command, arguments: &mut Vec<OsString>) -> bool {
    let (command, position) = named(root, arguments);
    let Some(word) = arguments.get(position) else { return false };
    if position == 1
        && let Some((_, above)) = SHORTCUTS.iter().find(|(name, _)| word == name)
    {
        arguments.insert(position, above.into());
        return true;
    }

    let mut end = position;
    while let Some(length) = arguments.get(end).and_then(length_of_leading_option) {
        end += length;
    }
    let is_word = |argument: &OsString| !argument.as_encoded_bytes().starts_with(b"-");
    if end == position || !command.has_subcommands() || !arguments.get(end).is_some_and(is_word) {
        return false;
    }

    // The options move behind one word. The next call moves them further, if that word has commands below it.
    let word = arguments.remove(end);
    arguments.insert(position, word);
    true
}

/// The number of arguments that an option of [`LEADING_OPTIONS`] takes up with its value.
fn length_of_leading_option(argument: &OsString) -> Option<usize> {
    let argument = argument.to_str()?;
    let name = if argument.starts_with("--") { argument.split('=').next()? } else { argument.get(..2)? };
    LEADING_OPTIONS.contains(&name).then_some(if name == argument { 2 } else { 1 })
}

/// Replaces the suggestions in the error about an unknown command, and removes suggestions that delete.
pub fn with_safe_hint(root: &Command, arguments: &[OsString], mut error: clap::Error) -> clap::Error {
    remove_deleting(&mut error, ContextKind::SuggestedSubcommand);
    remove_deleting(&mut error, ContextKind::SuggestedArg);

    let (command, position) = named(root, arguments);
    let is_unknown = matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
    let Some(word) = arguments.get(position).and_then(|word| word.to_str()) else { return error };
    if !is_unknown || !command.has_subcommands() {
        return error;
    }

    let is_option_before_command = word.starts_with('-')
        && arguments.iter().skip(position).any(|later| command.find_subcommand(later).is_some());
    let tip = if let Some(meant) = meant_by(root, command, word) {
        error.remove(ContextKind::SuggestedSubcommand);
        format!("use 'ketcd {meant}'")
    } else if is_option_before_command {
        "options come after the command".to_owned()
    } else if error.get(ContextKind::SuggestedSubcommand).is_none() && !word.starts_with('-') {
        let above = arguments.iter().take(position).skip(1).map(|word| format!("{} ", word.display()));
        format!("'ketcd {}--help' lists the commands", above.collect::<String>())
    } else {
        return error;
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// Removes the suggestions of this kind that delete. If the most similar one deletes, the others would
/// mislead, so they go too.
fn remove_deleting(error: &mut clap::Error, kind: ContextKind) {
    let deletes = |name: &String| DELETING.contains(&name.as_str());
    match error.get(kind).cloned() {
        Some(ContextValue::String(name)) if deletes(&name) => {
            error.remove(kind);
            // clap repeats a suggested option in the usage.
            error.remove(ContextKind::Usage);
        }
        // clap lists the most similar one last.
        Some(ContextValue::Strings(names)) if names.last().is_none_or(deletes) => drop(error.remove(kind)),
        Some(ContextValue::Strings(mut names)) => {
            names.retain(|name| !deletes(name));
            error.insert(kind, ContextValue::Strings(names));
        }
        _ => {}
    }
}

/// The command that does what `word` does in other tools, or that has this name one level further down.
fn meant_by(root: &Command, command: &Command, word: &str) -> Option<String> {
    let is_word = |name: &&str| *name == word.trim_start_matches("--");
    let other = OTHER_NAMES
        .iter()
        .find(|(above, words, _)| *above == command.get_name() && words.iter().any(is_word));
    if let Some((_, _, meant)) = other {
        return Some((*meant).to_owned());
    }

    if command.get_name() != root.get_name() || DELETING.contains(&word) {
        return None;
    }
    let above = root.get_subcommands().find(|above| above.find_subcommand(word).is_some())?;
    Some(format!("{} {word}", above.get_name()))
}
