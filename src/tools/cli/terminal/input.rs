//! What users enter: the values of options, and confirmations.

use std::io::{BufRead as _, IsTerminal as _, Read as _};

use crate::cli::exit::{CliError, Outcome};
use crate::protocol::records::compression::Codec;
use crate::sys;

/// Reads `KEY=VALUE`, for clap.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .filter(|(key, _)| !key.is_empty())
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .ok_or_else(|| format!("{text:?} is not KEY=VALUE"))
}

/// Reads the name of a codec, for clap.
pub fn codec(name: &str) -> Result<Codec, String> {
    Codec::from_name(name).ok_or_else(|| "give none, gzip, snappy, lz4 or zstd".to_owned())
}

/// The number of acknowledgements (`acks`), with its value in requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[repr(i16)]
pub enum Acks {
    /// All in-sync replicas.
    #[value(alias = "-1")]
    All = -1,
    /// None: the broker sends no response.
    #[value(name = "0")]
    None = 0,
    /// Only the leader.
    #[value(name = "1")]
    Leader = 1,
}

/// All of stdin, as [`sys::files::read::text`] reads a file.
pub fn stdin_text() -> std::io::Result<String> {
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    Ok(sys::files::text_file::decode_or_latin_1(bytes)?)
}

/// Fails if [`confirm`] would, whatever the answer.
pub fn can_confirm(yes: bool, what: &str) -> Outcome {
    if yes || std::io::stdin().is_terminal() {
        return Ok(());
    }
    Err(CliError::usage(format!("would {what}: this needs --yes, or a terminal to ask"))
        .help("add --yes to confirm"))
}

/// Asks on the terminal for a confirmation of `what`, unless `yes` is set.
pub fn confirm(yes: bool, what: &str) -> Outcome {
    can_confirm(yes, what)?;
    if yes {
        return Ok(());
    }
    super::output::question(&format!("{what}? [y/N] "));
    let mut response = String::new();
    std::io::stdin().lock().read_line(&mut response)?;
    if matches!(response.trim(), "y" | "Y" | "yes") {
        Ok(())
    } else {
        Err(CliError::failure("nothing was done"))
    }
}
