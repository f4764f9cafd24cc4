//! CRC-32C, and text files that begin with a title and a checksum: a damaged or incomplete one is not
//! mistaken for a whole one.
//!
//! Format: a line `<title> <CRC-32C of the rest, 8 hex digits>`, then the contents.

/// The checksum of record batches and of ketcd's files.
pub use crc_fast::crc32_iscsi as crc32c;

/// The file with this title and these contents.
pub fn add(title: &str, mut contents: Vec<u8>) -> Vec<u8> {
    let first_line = format!("{title} {:08x}\n", crc32c(&contents));
    contents.splice(..0, first_line.into_bytes());
    contents
}

/// The file with this title and one line of JSON.
pub fn add_to_json(title: &str, contents: &impl serde::Serialize) -> Vec<u8> {
    let mut json = serde_json::to_vec(contents).expect("plain data is JSON");
    json.push(b'\n');
    add(title, json)
}

/// The contents of a file. `None` if the title is another one, or the checksum does not match.
pub fn strip<'a>(title: &str, file: &'a [u8]) -> Option<&'a [u8]> {
    let (sum, contents) = file.strip_prefix(title.as_bytes())?.strip_prefix(b" ")?.split_at_checked(9)?;
    let sum = u32::from_str_radix(std::str::from_utf8(sum).ok()?.strip_suffix('\n')?, 16).ok()?;
    (sum == crc32c(contents)).then_some(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_or_incomplete_file_is_not_read() {
        let file = add("title 1", b"contents".to_vec());
        assert_eq!(strip("title 1", &file), Some(&b"contents"[..]));
        assert_eq!(strip("title 2", &file), None);
        for at in 0..file.len() {
            assert_eq!(strip("title 1", &file[..at]), None, "{at} bytes");
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert_eq!(strip("title 1", &changed), None, "byte {at}");
        }
    }
}
