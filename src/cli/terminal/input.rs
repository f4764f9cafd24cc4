//! What users enter: the values of options, and confirmations.

use std::io::{BufRead as _, IsTerminal as _, Read as _};

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use ketcd_base::sys;
use ketcd_operations::client::records::Acks;
use ketcd_operations::{Error, Outcome};
use ketcd_protocol::records::compression::Codec;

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

/// Reads `acks`, for clap.
pub fn acks() -> impl TypedValueParser<Value = Acks> {
    let values = [
        PossibleValue::new("all").alias("-1").help("All in-sync replicas"),
        PossibleValue::new("0").help("None: the broker sends no response"),
        PossibleValue::new("1").help("Only the leader"),
    ];
    PossibleValuesParser::new(values).map(|value| match value.as_str() {
        "0" => Acks::None,
        "1" => Acks::Leader,
        _ => Acks::All,
    })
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
    Err(Error::invalid(format!("would {what}: this needs --yes, or a terminal to ask"))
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
        Err(Error::failure("nothing was done"))
    }
}
