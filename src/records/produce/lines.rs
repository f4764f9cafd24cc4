//! The lines of an input that may be text or data.

use std::io::{self, BufRead, Read as _};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Lines without their end, which is `\n` or `\r\n` as for Kafka's console producer. Their bytes are
/// unchanged, except that UTF-16 becomes UTF-8 and a byte order mark is not part of the first line.
pub(super) struct Lines<R> {
    input: R,
    /// UTF-16 only if a byte order mark says so.
    encoding: &'static Encoding,
}

impl<R: BufRead> Lines<R> {
    /// Reads the first bytes.
    pub(super) fn new(mut input: R) -> io::Result<Self> {
        let (encoding, mark_bytes) = Encoding::for_bom(input.fill_buf()?).unwrap_or((UTF_8, 0));
        input.consume(mark_bytes);
        Ok(Self { input, encoding })
    }

    fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        if self.encoding == UTF_16LE {
            self.utf_16(*b"\n\0", &mut line)?;
        } else if self.encoding == UTF_16BE {
            self.utf_16(*b"\0\n", &mut line)?;
        } else {
            self.input.read_until(b'\n', &mut line)?;
        }
        if line.is_empty() {
            return Ok(None);
        }
        if line.pop_if(|byte| *byte == b'\n').is_some() {
            line.pop_if(|byte| *byte == b'\r');
        }
        Ok(Some(line))
    }

    /// Reads a line with its end, as UTF-8.
    fn utf_16(&mut self, end: [u8; 2], line: &mut Vec<u8>) -> io::Result<()> {
        while !line.ends_with(&end) && self.input.by_ref().take(2).read_to_end(line)? > 0 {}
        let text = self.encoding.decode_without_bom_handling_and_without_replacement(line);
        let text =
            text.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "this is not a text in UTF-16"))?;
        *line = text.into_owned().into_bytes();
        Ok(())
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.line().transpose()
    }
}

/// A whole text in UTF-8 and without a byte order mark. Bytes without such a mark, or that contradict it,
/// stay as they are.
pub(super) fn as_utf_8(bytes: Vec<u8>) -> Vec<u8> {
    let (text, _, is_malformed) = UTF_8.decode(&bytes);
    if is_malformed { bytes } else { text.into_owned().into_bytes() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(input: &[u8]) -> Vec<Vec<u8>> {
        Lines::new(input).unwrap().collect::<io::Result<_>>().unwrap()
    }

    #[test]
    fn lines_are_the_same_in_all_encodings_and_with_both_line_ends() {
        let text = "größe\n\nĊਊ🔑\nlast";
        let expected: Vec<&[u8]> = text.split('\n').map(str::as_bytes).collect();
        for text in [text.to_owned(), text.replace('\n', "\r\n")] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.clone().into_bytes(),
                marked.clone().into_bytes(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!(lines(&bytes), expected, "{bytes:x?}");
            }
        }
        assert_eq!(lines(b""), [b""; 0]);
    }

    #[test]
    fn data_without_byte_order_mark_is_unchanged() {
        assert_eq!(lines(b"\0\xff\r\r\n\xef\xbb\xbf\n\r"), [&b"\0\xff\r"[..], b"\xef\xbb\xbf", b"\r"]);
    }

    #[test]
    fn incomplete_utf_16_is_an_error() {
        let read: Vec<_> = Lines::new(&b"\xff\xfea\0\n\0b"[..]).unwrap().collect();
        assert!(matches!(read.as_slice(), [Ok(first), Err(_)] if first == b"a"), "{read:?}");
    }
}
