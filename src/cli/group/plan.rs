//! Resolves the target of a seek to offsets, and shows what would change.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::Millis;
use ketcd_operations::client::start::{self, Start};
use ketcd_operations::group::seek::{Move, moves_to};

use crate::prelude::*;

/// The new offsets: exactly one option is set.
#[derive(Debug, Clone, clap::Args)]
#[group(required = true, multiple = false)]
pub struct SeekTarget {
    /// To the first available record
    #[arg(long)]
    to_earliest: bool,
    /// To the end of the log
    #[arg(long)]
    to_latest: bool,
    /// To this offset
    #[arg(long, value_name = "N")]
    to_offset: Option<i64>,
    /// To the first record of the last TIME: 90m, 7d, or PT1H30M
    #[arg(long, value_name = "TIME", value_parser = duration)]
    by_duration: Option<Duration>,
    /// To the first record at or after WHEN: 2026-01-31T12:00:00Z, or @MILLIS
    #[arg(long, value_name = "WHEN", value_parser = datetime)]
    to_datetime: Option<Millis>,
    /// Forward by N offsets, or back if N is negative
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

fn duration(text: &str) -> Result<Duration, String> {
    start::duration(text).ok_or_else(|| "give a duration like 90m, 7d or PT1H30M".to_owned())
}

fn datetime(text: &str) -> Result<Millis, String> {
    match text.parse() {
        Ok(Start::Time(ms)) => Ok(ms),
        _ => Err("give a time like 2026-01-31T12:00:00Z, or @MILLIS".to_owned()),
    }
}

impl SeekTarget {
    /// The offsets to commit in `partitions` of topic `name` (all, if empty). Offsets outside of the log are
    /// moved to its nearer end.
    pub async fn moves(
        &self,
        cluster: &mut Cluster,
        name: &str,
        partitions: &[i32],
        committed: &BTreeMap<i32, i64>,
    ) -> Outcome<Vec<Move>> {
        let mut moves = moves_to(cluster, self.place(), name, partitions, committed).await?;
        if let Some(by) = self.shift_by {
            for one in &mut moves {
                one.after = shifted(name, one.partition, one.before, by)?.clamp(one.start, one.end);
            }
        }
        Ok(moves)
    }

    /// The target, unless it depends on the group's committed offset.
    fn place(&self) -> Start {
        let given = self.to_offset.map(Start::Offset);
        let given = given.or_else(|| self.by_duration.map(Start::Ago));
        let given = given.or_else(|| self.to_datetime.map(Start::Time));
        given.unwrap_or(if self.to_latest { Start::End } else { Start::Start })
    }
}

fn shifted(topic: &str, partition: i32, committed: Option<i64>, by: i64) -> Outcome<i64> {
    committed.map(|offset| offset.saturating_add(by)).ok_or_else(|| {
        Error::failure(format!(
            "the group has no committed offset for {topic}-{partition}: there is nothing to shift"
        ))
        .help(
            "name partitions that it has (--partition N), or give the position: --to-earliest, --to-offset N",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_in_short_and_iso_8601_form() {
        for (text, minutes) in [("90m", 90), ("7d", 7 * 1440), ("PT1H30M", 90), ("P1DT2H", 26 * 60)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(minutes * 60)), "{text}");
        }
        for text in ["P", "soon", "P1M", "P1D2H"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn timestamp_parses_only_as_time() {
        assert_eq!(datetime("2023-11-14T22:13:20Z"), Ok(1_700_000_000_000));
        assert_eq!(datetime("@5"), Ok(5));
        assert!(datetime("start").is_err() && datetime("7").is_err());
    }

    #[test]
    fn shift_requires_committed_offset() {
        assert_eq!(shifted("t", 0, Some(5), -6), Ok(-1));
        let error = shifted("t", 2, None, 1).unwrap_err();
        assert!(error.cause.contains("t-2"), "{error}");
    }
}
