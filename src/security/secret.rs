//! Passwords and keys in memory.

use std::path::Path;
use std::{fmt, io};

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::random;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroize as _;

/// A text that must not appear in logs. It is overwritten when it is dropped.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The text itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether both texts are equal. The time that this takes does not depend on where they differ.
    pub fn equals(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }
}

/// The password in the text of a file: without white space at its end, which editors add and files with
/// client settings cannot have.
pub fn password_in(text: &str) -> &str {
    text.trim_end()
}

/// The password in a file that may have other lines after it.
pub fn password_in_first_line(text: &str) -> &str {
    password_in(text.split(['\r', '\n']).next().unwrap_or_default())
}

/// The password that an earlier start has kept in the file at `path`, else a new one.
pub fn kept_password(path: &Path) -> io::Result<String> {
    let text = small_file::if_present(read::text(path))?.unwrap_or_default();
    let mut password = password_in(&text).to_owned();
    if password.is_empty() {
        password = random::uuid().simple().to_string();
        small_file::create_directory_of(path)?;
        small_file::replace_secret(path, password.as_bytes())?;
    }
    Ok(password)
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}
