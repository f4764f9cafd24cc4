//! Text files that people wrote: in the encodings in which editors and shells save them.

use std::io;

/// Why a file is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// A byte that does not occur in UTF-8.
    #[error("line {line} has a character that is not UTF-8: save the file as UTF-8")]
    Utf8 {
        /// The first such line; the first line is 1.
        line: usize,
    },
    /// Data, or an encoding that cannot be detected.
    #[error("this is not a text in UTF-8: save the file as UTF-8")]
    Binary,
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark (Windows PowerShell writes this). The
/// mark is removed.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = match bytes.as_slice() {
        [0xFF, 0xFE, units @ ..] => utf_16(units, u16::from_le_bytes)?,
        [0xFE, 0xFF, units @ ..] => utf_16(units, u16::from_be_bytes)?,
        [0xEF, 0xBB, 0xBF, text @ ..] => utf_8(text.to_vec())?,
        _ => utf_8(bytes)?,
    };
    // UTF-16 without a byte order mark has them.
    if text.contains('\0') { Err(NotText::Binary) } else { Ok(text) }
}

/// Returns the text of a file whose format allows Latin-1, such as Java's properties. It tries [`decode`]
/// first, and reads the file as Latin-1 if it is not valid UTF-8 and has no zero byte.
pub fn decode_or_latin_1(bytes: Vec<u8>) -> Result<String, NotText> {
    match decode(bytes.clone()) {
        Err(NotText::Utf8 { .. }) if !bytes.contains(&0) => Ok(bytes.into_iter().map(char::from).collect()),
        decoded => decoded,
    }
}

fn utf_8(bytes: Vec<u8>) -> Result<String, NotText> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        NotText::Utf8 { line: valid.filter(|byte| **byte == b'\n').count() + 1 }
    })
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks();
    if !rest.is_empty() {
        return Err(NotText::Binary);
    }
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
    text.map_err(|_| NotText::Binary)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "größe=1\nключ=2\n🔑=3\n";

    fn utf_16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn same_text_is_read_from_all_encodings_of_editors_and_shells() {
        for bytes in [
            TEXT.as_bytes().to_vec(),
            format!("\u{feff}{TEXT}").into_bytes(),
            utf_16_of(TEXT, u16::to_le_bytes),
            utf_16_of(TEXT, u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes.clone()), Ok(TEXT.to_owned()), "{bytes:x?}");
            assert_eq!(decode_or_latin_1(bytes.clone()), Ok(TEXT.to_owned()), "{bytes:x?}");
        }
        assert_eq!(decode(Vec::new()), Ok(String::new()));
    }

    #[test]
    fn latin_1_is_read_where_the_format_allows_it_and_otherwise_the_error_names_the_line() {
        let latin_1 = b"a=1\ngr\xf6\xdfe=2\n".to_vec();
        assert_eq!(decode_or_latin_1(latin_1.clone()), Ok("a=1\ngröße=2\n".to_owned()));
        assert_eq!(decode(latin_1), Err(NotText::Utf8 { line: 2 }));
    }

    #[test]
    fn data_and_undetectable_encodings_are_not_text() {
        let without_mark: Vec<u8> = "a=1\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let mut half_a_character = utf_16_of("a=1", u16::to_le_bytes);
        half_a_character.pop();
        let lone_surrogate = vec![0xFF, 0xFE, 0x00, 0xD8];
        for bytes in [without_mark, half_a_character, lone_surrogate] {
            assert_eq!(decode(bytes.clone()), Err(NotText::Binary), "{bytes:x?}");
            assert_eq!(decode_or_latin_1(bytes.clone()), Err(NotText::Binary), "{bytes:x?}");
        }
        assert!(decode_or_latin_1(vec![0x00, 0xD8]).is_err());
    }
}
