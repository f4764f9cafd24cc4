//! Reads Avro's logical types of time, in the form in which they are shown.

use anyhow::{Result, ensure};
use apache_avro::{Days, Duration, Millis, Months};
use jiff::SignedDuration;
use jiff::civil::{self, Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;

use crate::input::Input;

/// This is no `Timestamp`, whose range ends before 9999-12-31, a common date for "never".
pub const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

pub const DAY: SignedDuration = SignedDuration::from_hours(24);
pub const MILLI: SignedDuration = SignedDuration::from_millis(1);
pub const MICRO: SignedDuration = SignedDuration::from_micros(1);
pub const NANO: SignedDuration = SignedDuration::from_nanos(1);

#[derive(Clone, Copy)]
pub enum TimeKind {
    Date,
    TimeOfDay,
    Local,
    Instant,
}

impl TimeKind {
    /// The units since the epoch, or since midnight. A number is that count already.
    pub fn count<T: TryFrom<i128>>(self, input: Input<'_>, unit: SignedDuration) -> Result<T> {
        let count = if input.is_string() {
            let since = self.since_epoch(&input.string()?).ok_or_else(|| input.is_not(self.example()))?;
            ensure!(
                since.as_nanos() % unit.as_nanos() == 0,
                input.is_not("a time with fewer decimal places")
            );
            since.as_nanos() / unit.as_nanos()
        } else {
            input.literal(self.example())?
        };
        T::try_from(count).map_err(|_| input.is_not("a time in the range of its type"))
    }

    fn since_epoch(self, text: &str) -> Option<SignedDuration> {
        let mut offset = SignedDuration::ZERO;
        let time = match self {
            Self::Date => DateTime::from(text.parse::<Date>().ok()?),
            Self::TimeOfDay => EPOCH.date().to_datetime(text.parse::<Time>().ok()?),
            Self::Local => text.parse().ok()?,
            Self::Instant => {
                let pieces = Pieces::parse(text).ok()?;
                offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
                pieces.date().to_datetime(pieces.time()?)
            }
        };
        Some(time.duration_since(EPOCH) - offset)
    }

    const fn example(self) -> &'static str {
        match self {
            Self::Date => "a date like 2026-01-31",
            Self::TimeOfDay => "a time like 12:00:00",
            Self::Local => "a time like 2026-01-31T12:00:00",
            Self::Instant => "a time like 2026-01-31T12:00:00Z",
        }
    }
}

/// Reads `P1M2DT0.003S`.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.strip_prefix('P')?;
    let mut number_before = |unit: &str| {
        let digits = rest.split(unit).next()?;
        rest = rest.strip_prefix(digits)?.strip_prefix(unit)?;
        digits.parse().ok()
    };

    let months = Months::new(number_before("M")?);
    let days = Days::new(number_before("D")?);
    let time: SignedDuration = format!("P{rest}").parse().ok()?;
    Some(Duration::new(months, days, Millis::new(time.as_millis().try_into().ok()?)))
}
