//! What the data directory of a member of etcd holds, by its write-ahead log.
//!
//! A member that starts as new writes the list of members as entries of term 1. Every leader has a later
//! term. So a log without a later entry and without a snapshot holds nothing that a cluster has committed.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::Millis;
use tonic_prost::prost::Message;

/// The name of the first file of a log has its sequence number and its first index.
const FIRST_FILE: &str = "0000000000000000-0000000000000000.wal";
/// A log that is longer than this has entries of a leader. The file is longer in any case, because etcd
/// preallocates it.
const UNUSED_BYTES_MAX: usize = 1 << 20;

/// The types of records in the log.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The data of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberData {
    /// It has no log, so etcd follows `initial-cluster-state`.
    None,
    /// It has started, and has never got an entry or a snapshot from a leader.
    Unused,
    /// Anything else, also a log that cannot be read.
    Used,
}

impl MemberData {
    /// Inspects etcd's `data-dir`.
    pub fn of(directory: &Path) -> Self {
        let wal = directory.join("member/wal");
        if !read::exists(&wal) {
            return Self::None;
        }
        let is_log = |(path, _): &(PathBuf, bool)| path.extension().is_some_and(|ending| ending == "wal");
        match read::directory(&wal).map(|files| files.into_iter().filter(is_log).count()) {
            Ok(0) => Self::None,
            Ok(1) if is_unused_file(&wal.join(FIRST_FILE)) => Self::Unused,
            _ => Self::Used,
        }
    }
}

/// Renames the member's files in etcd's `data-dir`, so that it starts without data. Returns where they are
/// now.
pub fn set_aside(directory: &Path, now: Millis) -> io::Result<PathBuf> {
    let unused = directory.join(format!("unused-{now}"));
    small_file::rename(&directory.join("member"), &unused).map(|()| unused)
}

#[derive(Message)]
#[prost(prost_path = "tonic_prost::prost")]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

/// Entries and snapshots have their term in the same field.
#[derive(Message)]
#[prost(prost_path = "tonic_prost::prost")]
struct WithTerm {
    #[prost(uint64, tag = "2")]
    term: u64,
}

fn is_unused_file(path: &Path) -> bool {
    read::small(path, UNUSED_BYTES_MAX as u64).is_ok_and(|log| is_unused(&log))
}

/// Whether all records up to the zeros at the end of a log are readable, and none comes from a leader.
fn is_unused(mut log: &[u8]) -> bool {
    while let Some((record, rest)) = first_record(log) {
        let term = || WithTerm::decode(record.data.as_slice()).ok().map(|entry| entry.term);
        let is_own = match record.kind {
            METADATA | HARD_STATE | CRC => true,
            ENTRY => term() == Some(1),
            // Every log begins with an empty snapshot. The snapshot of a restored member has term 1.
            SNAPSHOT => term() == Some(0),
            _ => false,
        };
        if !is_own {
            return false;
        }
        log = rest;
    }
    !log.is_empty() && log.iter().all(|byte| *byte == 0)
}

/// A record follows its length in seven bytes and its padding in the lowest three bits of the eighth.
fn first_record(log: &[u8]) -> Option<(Record, &[u8])> {
    let (frame, rest) = log.split_first_chunk()?;
    let frame = u64::from_le_bytes(*frame);
    let length = usize::try_from(frame & (u64::MAX >> 8)).ok().filter(|length| *length > 0)?;
    let (record, rest) = rest.split_at_checked(length)?;
    Some((Record::decode(record).ok()?, rest.get(usize::try_from((frame >> 56) & 7).ok()?..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with records of these types and terms.
    fn log(records: &[(i64, u64)]) -> Vec<u8> {
        let mut log = Vec::new();
        for &(kind, term) in records {
            let record = Record { kind, data: WithTerm { term }.encode_to_vec() }.encode_to_vec();
            let padding = (8 - record.len() % 8) % 8;
            log.extend((record.len() as u64 | (0x80 | padding as u64) << 56).to_le_bytes());
            log.extend(record.into_iter().chain(vec![0; padding]));
        }
        log.into_iter().chain([0; 64]).collect()
    }

    #[test]
    fn log_is_unused_until_it_has_an_entry_or_a_snapshot_of_a_cluster() {
        let new = [(CRC, 0), (METADATA, 0), (SNAPSHOT, 0), (ENTRY, 1), (ENTRY, 1), (HARD_STATE, 9)];
        assert!(is_unused(&log(&new)));
        for more in [(ENTRY, 2), (SNAPSHOT, 1), (6, 0)] {
            assert!(!is_unused(&log(&[&new[..], &[more]].concat())), "{more:?}");
        }
    }

    #[test]
    fn damaged_log_counts_as_used() {
        let whole = log(&[(CRC, 0), (ENTRY, 1), (ENTRY, 2)]);
        let with_hole = [&whole[..16], &[0; 16], &whole[32..]].concat();
        for damaged in [&whole[..26], &with_hole, &[0xff; 64], &[]] {
            assert!(!is_unused(damaged), "{damaged:?}");
        }
    }
}
