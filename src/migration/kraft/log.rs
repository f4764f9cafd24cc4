//! Reads `__cluster_metadata-0`: the newest snapshot, then the records after it.
//!
//! A snapshot is a file `<end offset>-<epoch>.checkpoint` of record batches, and so are the segments of the
//! log (KIP-630). Control batches belong to the quorum and are skipped.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::compression::decompress;
use ketcd_protocol::records::segment_reader::{SegmentBatch, SegmentError, SegmentReader};
use ketcd_protocol::records::walk;

use super::KafkaMetadata;
use crate::kraft_records::MetadataRecord;

/// The largest decompressed batch, in bytes.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The content of a metadata log.
#[derive(Debug, Clone, PartialEq)]
pub struct MetadataLog {
    /// The state at its end.
    pub metadata: KafkaMetadata,
    /// Epoch of its last batch and its end offset. Of several logs of a cluster, the one with the greatest
    /// end is the newest.
    pub end: (i32, i64),
}

/// A metadata log that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MetadataLogError {
    /// The I/O error.
    #[error("{}: {source}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        source: io::Error,
    },
    /// The files are damaged, incomplete, or from a later version.
    #[error("{}: {why}", .path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
}

#[derive(Debug, Default)]
struct Files {
    /// End offset and epoch of the newest snapshot.
    snapshot: Option<((i64, i32), PathBuf)>,
    /// Base offsets of the segments, ascending.
    segments: Vec<(i64, PathBuf)>,
}

pub fn read(directory: &Path) -> Result<MetadataLog, MetadataLogError> {
    let files = list(directory)?;
    let mut reader = Replay::default();
    if let Some(((offset, epoch), path)) = &files.snapshot {
        reader.file(path, false)?;
        reader.next_offset = *offset;
        reader.epoch = *epoch;
    }
    let first = files.segments.partition_point(|(base, _)| *base <= reader.next_offset).saturating_sub(1);
    let segments = files.segments.get(first..).unwrap_or_default();
    if files.snapshot.is_none() && segments.is_empty() {
        return Err(invalid(directory, "there is neither a snapshot nor a log"));
    }
    for (at, (_, path)) in segments.iter().enumerate() {
        reader.is_log = true;
        reader.file(path, at + 1 == segments.len())?;
    }
    Ok(MetadataLog { metadata: reader.metadata, end: (reader.epoch, reader.next_offset) })
}

fn list(directory: &Path) -> Result<Files, MetadataLogError> {
    let mut files = Files::default();
    let entries = read::directory(directory)
        .map_err(|source| MetadataLogError::Io { path: directory.to_owned(), source })?;
    for (path, _) in entries {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        if let Some(id) = name.strip_suffix(".checkpoint") {
            let parsed = id
                .split_once('-')
                .and_then(|(offset, epoch)| Some((offset.parse().ok()?, epoch.parse().ok()?)));
            let newest = files.snapshot.as_ref().map(|(id, _)| *id);
            if let Some(id) = parsed.filter(|id| newest.is_none_or(|newest| *id > newest)) {
                files.snapshot = Some((id, path));
            }
        } else if let Some(base) = name.strip_suffix(".log").and_then(|base| base.parse().ok()) {
            files.segments.push((base, path));
        }
    }
    files.segments.sort_unstable();
    Ok(files)
}

/// Applies the records of the files in order.
#[derive(Debug, Default)]
struct Replay {
    metadata: KafkaMetadata,
    /// The offset that the next batch of the log must have.
    next_offset: i64,
    epoch: i32,
    /// Whether the file is a segment of the log, not a snapshot.
    is_log: bool,
    /// Records of the open transaction (KIP-866).
    transaction: Option<Vec<MetadataRecord>>,
}

impl Replay {
    /// `is_last`: after a crash the last segment may end with an incomplete batch, which was never committed.
    fn file(&mut self, path: &Path, is_last: bool) -> Result<(), MetadataLogError> {
        let failed = |source| MetadataLogError::Io { path: path.to_owned(), source };
        let mut reader = SegmentReader::open(path).map_err(failed)?;
        while let Some(placed) = reader.next() {
            let (position, error) = match placed {
                Ok(placed) => match placed.header.verify_crc(&placed.bytes) {
                    Ok(()) => {
                        self.batch(&placed).map_err(|why| invalid(path, why))?;
                        continue;
                    }
                    Err(error) => (placed.position, error),
                },
                Err(SegmentError::Io(source)) => return Err(failed(source)),
                Err(zeros @ SegmentError::Zeros { .. }) => return Err(invalid(path, zeros)),
                Err(SegmentError::Batch { position, error }) => (position, error),
            };
            if is_last && reader.find_intact_batch(position + 1).map_err(failed)?.is_none() {
                break;
            }
            return Err(invalid(path, format!("position {position}: {error}")));
        }
        Ok(())
    }

    fn batch(&mut self, placed: &SegmentBatch) -> Result<(), String> {
        let header = &placed.header;
        if self.is_log {
            if header.next_offset() <= self.next_offset {
                return Ok(());
            }
            if header.base_offset > self.next_offset {
                let last_missing = header.base_offset - 1;
                return Err(format!("records {} to {last_missing} are missing", self.next_offset));
            }
            self.next_offset = header.next_offset();
            self.epoch = header.partition_leader_epoch;
        }
        if header.is_control() {
            return Ok(());
        }
        self.records(header, placed.bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default())
    }

    fn records(&mut self, header: &BatchHeader, section: &[u8]) -> Result<(), String> {
        let codec = header.codec().ok_or("unknown compression")?;
        let plain = decompress(codec, section, BATCH_BYTES_MAX).map_err(|error| error.to_string())?;
        for record in walk(&plain, header.record_count) {
            let record = record.map_err(|error| error.to_string())?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            let decoded = MetadataRecord::decode(record.value.unwrap_or_default());
            self.record(decoded.map_err(|error| format!("offset {offset}: {error}"))?);
        }
        Ok(())
    }

    fn record(&mut self, record: MetadataRecord) {
        match (record, &mut self.transaction) {
            (MetadataRecord::BeginTransaction(_), _) => self.transaction = Some(Vec::new()),
            (MetadataRecord::AbortTransaction(_), _) => self.transaction = None,
            (MetadataRecord::EndTransaction, _) => {
                self.transaction.take().into_iter().flatten().for_each(|record| self.metadata.apply(record));
            }
            (record, Some(records)) => records.push(record),
            (record, None) => self.metadata.apply(record),
        }
    }
}

fn invalid(path: &Path, why: impl ToString) -> MetadataLogError {
    MetadataLogError::Invalid { path: path.to_owned(), why: why.to_string() }
}
