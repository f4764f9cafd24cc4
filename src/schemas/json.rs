//! Writes compact JSON of limited size and depth, with fields in the order in which they are given.

use anyhow::{Result, ensure};
use apache_avro::BigDecimal;
use serde::Serialize;
use serde_json::value::RawValue;

/// The most JSON of one record. A few bytes can stand for much: every item of an array repeats the names of
/// its fields.
const BYTES_MAX: usize = 8 << 20;
/// The deepest nesting that is allowed. JSON parsers have limits too: `serde_json` stops at 128 levels.
pub const DEPTH_MAX: usize = 64;
/// The most bits and decimal places of a number. The time to print it grows faster than its length.
pub const DECIMAL_MAX: u64 = 1024;

/// The bytes of `0x` and pairs of hex digits.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("0x").filter(|digits| !digits.is_empty())?;
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok();
    digits.as_bytes().chunks(2).map(byte).collect()
}

#[derive(Default)]
pub struct JsonWriter {
    text: Vec<u8>,
    depth: usize,
}

impl JsonWriter {
    pub fn value(&mut self, value: impl Serialize) -> Result<()> {
        self.separate()?;
        Ok(serde_json::to_writer(&mut self.text, &value)?)
    }

    pub fn key(&mut self, name: &str) -> Result<&mut Self> {
        self.value(name)?;
        self.text.push(b':');
        Ok(self)
    }

    pub fn object(&mut self, fields: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.nested(*b"{}", fields)
    }

    pub fn array(&mut self, items: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.nested(*b"[]", items)
    }

    /// JSON has no numbers for NaN and the infinities, so they are strings, as in Protobuf's JSON.
    pub fn float(&mut self, number: impl Into<f64> + Serialize + Copy) -> Result<()> {
        match number.into() {
            f64::INFINITY => self.value("Infinity"),
            f64::NEG_INFINITY => self.value("-Infinity"),
            wide if wide.is_nan() => self.value("NaN"),
            _ => self.value(number),
        }
    }

    /// Writes text as it is, and other bytes as `0x` and hex. Text that looks like hex is written as hex too,
    /// so that it can be read back.
    pub fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        let is_unprintable = |c: char| c.is_control() && !c.is_ascii_whitespace();
        match str::from_utf8(bytes) {
            Ok(text) if !text.contains(is_unprintable) && from_hex(text).is_none() => self.value(text),
            _ => self.value(format_args!("0x{:x}", bytes::Bytes::copy_from_slice(bytes))),
        }
    }

    /// Writes a string, which no reader rounds.
    pub fn decimal(&mut self, number: &BigDecimal) -> Result<()> {
        let (digits, scale) = number.as_bigint_and_scale();
        ensure!(digits.bits().max(scale.unsigned_abs()) <= DECIMAL_MAX, "a decimal has too many digits");
        self.value(number.to_plain_string())
    }

    /// Copies JSON without its white space. Parsing it into values would change the order of fields and round
    /// numbers.
    pub fn compact(&mut self, json: &[u8]) -> Result<()> {
        let mut is_in_string = false;
        let mut is_escaped = false;
        for byte in serde_json::from_slice::<&RawValue>(json)?.get().bytes() {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => is_in_string = !is_in_string,
                _ if is_in_string => {}
                b'[' | b'{' => self.descend()?,
                b']' | b'}' => self.depth -= 1,
                _ if byte.is_ascii_whitespace() => continue,
                _ => {}
            }
            self.text.push(byte);
        }
        Ok(())
    }

    pub fn finish(self) -> Result<Box<RawValue>> {
        self.check_size()?;
        Ok(RawValue::from_string(String::from_utf8(self.text)?)?)
    }

    fn nested(
        &mut self,
        [open, close]: [u8; 2],
        content: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.separate()?;
        self.descend()?;
        self.text.push(open);
        content(self)?;
        self.text.push(close);
        self.depth -= 1;
        Ok(())
    }

    fn descend(&mut self) -> Result<()> {
        self.depth += 1;
        ensure!(self.depth <= DEPTH_MAX, "it is nested more than {DEPTH_MAX} deep");
        Ok(())
    }

    fn separate(&mut self) -> Result<()> {
        if !matches!(self.text.last(), None | Some(b'[' | b'{' | b':')) {
            self.text.push(b',');
        }
        self.check_size()
    }

    fn check_size(&self) -> Result<()> {
        ensure!(self.text.len() <= BYTES_MAX, "its JSON has more than {BYTES_MAX} bytes");
        Ok(())
    }
}
