//! Reads the JSON that is to be encoded: the reverse of [`super::json`]. Numbers stay text until their type
//! is known, so none is rounded.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{Context as _, Error, Result, anyhow, ensure};
use apache_avro::BigDecimal;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::json::{DECIMAL_MAX, DEPTH_MAX, from_hex};

/// The most bytes that are read for one record. A value is read again for each level around it, and for each
/// type that is tried.
const WORK_MAX: usize = 64 << 20;
/// What a value costs beside its bytes.
const WORK_PER_VALUE: usize = 128;
/// Unions and references are levels too.
const LEVELS_MAX: usize = 4 * DEPTH_MAX;

/// A JSON value.
#[derive(Clone, Copy, Deserialize)]
#[serde(transparent)]
pub struct Input<'a>(#[serde(borrow)] &'a RawValue);

impl<'a> Input<'a> {
    pub fn parse(text: &'a [u8]) -> Result<Self> {
        serde_json::from_slice(text).context("it is not JSON")
    }

    pub fn text(self) -> &'a str {
        self.0.get()
    }

    pub fn is_null(self) -> bool {
        self.text() == "null"
    }

    pub fn is_string(self) -> bool {
        self.text().starts_with('"')
    }

    pub fn is_object(self) -> bool {
        self.text().starts_with('{')
    }

    /// The error for a value of another kind.
    pub fn is_not(self, expected: &str) -> Error {
        anyhow!("expected {expected}, found {:.40}", self.text())
    }

    pub fn object(self) -> Result<BTreeMap<String, Self>> {
        serde_json::from_str(self.text()).map_err(|_| self.is_not("an object"))
    }

    pub fn array(self) -> Result<Vec<Self>> {
        serde_json::from_str(self.text()).map_err(|_| self.is_not("an array"))
    }

    pub fn string(self) -> Result<String> {
        serde_json::from_str(self.text()).map_err(|_| self.is_not("a string"))
    }

    /// A number or a boolean.
    pub fn literal<T: FromStr>(self, expected: &str) -> Result<T> {
        self.text().parse().map_err(|_| self.is_not(expected))
    }

    /// A value that may be in quotes.
    pub fn unquoted<T: FromStr>(self, expected: &str) -> Result<T> {
        self.text().trim_matches('"').parse().map_err(|_| self.is_not(expected))
    }

    pub fn float<T: FromStr + Into<f64> + Copy>(self) -> Result<T> {
        if matches!(self.text(), r#""NaN""# | r#""Infinity""# | r#""-Infinity""#) {
            return self.unquoted("a number");
        }

        let number: T = self.literal("a number")?;
        ensure!(number.into().is_finite(), self.is_not("a smaller number"));
        Ok(number)
    }

    pub fn decimal(self) -> Result<BigDecimal> {
        ensure!(self.text().len() as u64 <= DECIMAL_MAX, "a decimal has too many digits");
        let number: BigDecimal = self.unquoted("a decimal")?;
        ensure!(
            number.fractional_digit_count().unsigned_abs() <= DECIMAL_MAX,
            "a decimal has too many digits"
        );
        Ok(number)
    }

    /// Text, or `0x` and hex.
    pub fn bytes(self) -> Result<Vec<u8>> {
        let text = self.string()?;
        Ok(from_hex(&text).unwrap_or_else(|| text.into_bytes()))
    }
}

/// Limits the time and the stack for one record, whatever its schema is.
#[derive(Default)]
pub struct Budget {
    work: usize,
    levels: usize,
}

impl Budget {
    pub fn spend(&mut self, bytes: usize) -> Result<()> {
        self.work += WORK_PER_VALUE + bytes;
        ensure!(self.work <= WORK_MAX, "it takes too many steps");
        Ok(())
    }

    /// Reads a value one level deeper.
    pub fn descend<T>(&mut self, input: Input<'_>, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.spend(input.text().len())?;
        ensure!(self.levels < LEVELS_MAX, "it is nested too deep");

        self.levels += 1;
        let result = read(self);
        self.levels -= 1;
        result
    }
}
