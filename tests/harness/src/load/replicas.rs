//! Checks that the replicas of a partition are equal on disk, byte for byte.

use std::path::Path;

use bytes::Bytes;
use ketcd::protocol::records::batch;

use super::Target;
use crate::{client, eventually};

/// Waits until all replicas of every partition hold the same batches. Followers may still be writing the last
/// ones.
///
/// Each replica of a tiered topic must have evicted records. They roll at different offsets, and are compared
/// where they overlap.
pub async fn assert_identical(cluster: &impl Target, topic: &str, partitions: i32, is_tiered: bool) {
    let view = client::view(&cluster.answering(), topic).await;
    for partition in 0..partitions {
        let replicas = &view.partitions[&partition].replicas;
        let log_of = |&id| batches(&cluster.data_of(id).join(format!("{topic}-{partition}")));
        eventually(&format!("the replicas {replicas:?} of {topic}-{partition} are identical"), async || {
            let mut logs: Vec<_> = replicas.iter().map(log_of).collect();
            if is_tiered {
                keep_overlap(&mut logs)?;
            }
            difference(&logs).map_or(Ok(()), Err)
        })
        .await;
    }
}

fn keep_overlap(logs: &mut [Vec<(i64, Bytes)>]) -> Result<(), String> {
    let starts: Vec<_> = logs.iter().map(|log| log.first().map(|(offset, _)| *offset)).collect();
    if starts.iter().any(|start| matches!(start, None | Some(0))) {
        return Err(format!("a replica is empty or has evicted nothing: they start at {starts:?}"));
    }
    let common = starts.into_iter().flatten().max().unwrap_or_default();
    logs.iter_mut().for_each(|log| log.retain(|(offset, _)| *offset >= common));
    Ok(())
}

fn difference(logs: &[Vec<(i64, Bytes)>]) -> Option<String> {
    let (first, rest) = logs.split_first()?;
    for (number, other) in rest.iter().enumerate() {
        if let Some(at) = first.iter().zip(other).position(|(one, two)| one != two) {
            let description = |log: &[(i64, Bytes)]| {
                let header = batch::BatchHeader::parse(&log[at].1).expect("it was parsed before");
                format!("offset {} of epoch {}", log[at].0, header.partition_leader_epoch)
            };
            return Some(format!(
                "batch {at} is {} on the first and {} on replica {}",
                description(first),
                description(other),
                number + 1
            ));
        }
        if first.len() != other.len() {
            return Some(format!(
                "{} batches on the first, {} on replica {}",
                first.len(),
                other.len(),
                number + 1
            ));
        }
    }
    None
}

/// The batches of a log: base offset and bytes. An incomplete batch at the end is left out.
pub fn batches(folder: &Path) -> Vec<(i64, Bytes)> {
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    files.sort();
    let mut all = Vec::new();
    for file in files {
        let bytes = Bytes::from(std::fs::read(&file).unwrap_or_default());
        for piece in batch::split(&bytes) {
            // Reserved space that is not written yet contains zeros.
            let Ok((header, bytes)) = piece else { break };
            if batch::verify_crc(&bytes).is_err() {
                break;
            }
            all.push((header.base_offset, bytes));
        }
    }
    all
}
