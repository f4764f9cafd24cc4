//! Text files that people wrote: in the encodings in which editors and shells save them.

use std::io;

use encoding_rs::UTF_8;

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

/// Returns the text of a file in UTF-8, or in UTF-16 with a byte order mark, which Windows PowerShell writes.
/// The mark is removed.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    match UTF_8.decode(bytes) {
        (_, encoding, true) if encoding == UTF_8 => Err(NotText::Utf8 { line: first_bad_line(bytes) }),
        // Data and UTF-16 without a byte order mark may be valid UTF-8, but they have zero bytes.
        (text, _, false) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err(NotText::Binary),
    }
}

/// Returns the text of a file whose format allows Latin-1, such as Java's properties. It tries [`decode`]
/// first, and reads the file as Latin-1 if it is not valid UTF-8 and has no zero byte.
pub fn decode_or_latin_1(bytes: Vec<u8>) -> Result<String, NotText> {
    match decode(&bytes) {
        Err(NotText::Utf8 { .. }) if !bytes.contains(&0) => Ok(bytes.into_iter().map(char::from).collect()),
        decoded => decoded,
    }
}

/// Returns the number of the first line that is not UTF-8.
fn first_bad_line(bytes: &[u8]) -> usize {
    bytes.split(|byte| *byte == b'\n').take_while(|line| str::from_utf8(line).is_ok()).count() + 1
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
            assert_eq!(decode(&bytes), Ok(TEXT.to_owned()), "{bytes:x?}");
            assert_eq!(decode_or_latin_1(bytes.clone()), Ok(TEXT.to_owned()), "{bytes:x?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn latin_1_is_read_where_the_format_allows_it_and_otherwise_the_error_names_the_line() {
        let latin_1 = b"a=1\ngr\xf6\xdfe=2\n".to_vec();
        assert_eq!(decode_or_latin_1(latin_1.clone()), Ok("a=1\ngröße=2\n".to_owned()));
        assert_eq!(decode(&latin_1), Err(NotText::Utf8 { line: 2 }));
    }

    #[test]
    fn data_and_undetectable_encodings_are_not_text() {
        let without_mark: Vec<u8> = "a=1\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let mut half_a_character = utf_16_of("a=1", u16::to_le_bytes);
        half_a_character.pop();
        let lone_surrogate = vec![0xFF, 0xFE, 0x00, 0xD8];
        for bytes in [without_mark, half_a_character, lone_surrogate] {
            assert_eq!(decode(&bytes), Err(NotText::Binary), "{bytes:x?}");
            assert_eq!(decode_or_latin_1(bytes.clone()), Err(NotText::Binary), "{bytes:x?}");
        }
        assert!(decode_or_latin_1(vec![0x00, 0xD8]).is_err());
    }
}
