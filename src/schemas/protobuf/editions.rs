//! The compiler knows no editions. Their text is nearly proto3, and by default their fields behave as the
//! optional ones of proto2.

use anyhow::{Result, ensure};
use prost_reflect::prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, ReflectMessage as _};
use regex::{Captures, Regex};

use super::names::KEPT;

/// The field `edition` of `FileDescriptorProto`, which the crate's struct lacks.
const EDITION_FIELD: u32 = 14;
/// The values of features that change which bytes a reader accepts.
const UNSUPPORTED_FEATURES: [&str; 2] = ["DELIMITED", "LEGACY_REQUIRED"];

/// What an edition has and proto3 has not.
const DIFFERENCES: &str = r#"
      \b edition \s* = \s* ["'] (?<edition> [[:word:]]{1,20} ) ["']
    | (?<before_default> [\[,] ) \s* default \s* =
    | \b (?:export|local) \s+ (?<declaration> (?:message|enum) \s+ [[:word:]] )
    | \b (?: reserved \s [[:word:]\s,]+ | extensions \s+ [0-9] [^;]* | import \s+ option \s [^;]* ) ;
"#;

/// The text of a file with an edition, as the parser of proto3 takes it.
pub struct Rewritten {
    pub edition: String,
    pub text: String,
}

/// `None` if the file has no edition.
pub fn rewrite(text: &str) -> Result<Option<Rewritten>> {
    let mut edition = None;
    let text = Regex::new(&format!("{KEPT} | {DIFFERENCES}"))?.replace_all(text, |found: &Captures<'_>| {
        let part = |name| found.name(name).map(|part| part.as_str().to_owned());
        if let Some(name) = part("edition") {
            edition = Some(name);
            return "syntax = 'proto3'".to_owned();
        }

        // As a custom option, a default is removed with the others.
        let default = part("before_default").map(|before| format!("{before} (default) ="));
        default.or(part("kept")).or(part("declaration")).unwrap_or_default()
    });
    Ok(edition.map(|edition| Rewritten { edition, text: text.into_owned() }))
}

/// The edition of a compiled file.
pub fn of_compiled(mut file: &[u8]) -> Result<String> {
    loop {
        ensure!(!file.is_empty(), "a file does not name its edition");
        match decode_key(&mut file)? {
            (EDITION_FIELD, _) => break,
            (number, wire_type) => skip_field(wire_type, number, &mut file, DecodeContext::default())?,
        }
    }

    Ok(match decode_varint(&mut file)? {
        1000 => "2023".to_owned(),
        1001 => "2024".to_owned(),
        other => format!("number {other}"),
    })
}

/// A compiled file in the text format, with the features that the crate's struct lacks.
pub fn text_of_compiled(file: &[u8]) -> Result<String> {
    Ok(DynamicMessage::decode(FileDescriptorProto::default().descriptor(), file)?.to_string())
}

/// Decoding fails by itself if a feature matters, but encoding would write wrong bytes.
pub fn check_encodable(edition: &str, text: &str) -> Result<()> {
    for feature in UNSUPPORTED_FEATURES {
        ensure!(!text.contains(feature), "{feature} of Protobuf edition {edition} is not supported");
    }
    Ok(())
}
