//! The objects of a partition that wait for their deletion.

use std::collections::VecDeque;

use crate::error::TierResult;
use crate::manifest::{RemoteSegments, Version};
use crate::store::Bucket;

/// The most objects of remote segments whose names are kept in memory.
pub(super) const NAMED_MAX: usize = 256;
/// More objects than this are a backlog, which only a few partitions of a broker delete at a time.
const ROUTINE_MAX: usize = 16;

/// Retention can remove a year of remote segments at once. Their names would take twenty times the memory of
/// their rows, so they are named only shortly before their deletion.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    /// The objects that are deleted next.
    pub names: Vec<String>,
    /// The remote segments that are deleted afterwards, oldest first. None of the lists is empty.
    unnamed: VecDeque<RemoteSegments>,
}

impl Garbage {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.unnamed.is_empty()
    }

    pub fn has_backlog(&self) -> bool {
        self.names.len() > ROUTINE_MAX || !self.unnamed.is_empty()
    }

    pub fn add(&mut self, prefix: &str, remote_segments: RemoteSegments) {
        if !remote_segments.is_empty() {
            self.unnamed.push_back(remote_segments);
            self.name_next(prefix);
        }
    }

    /// Deletes the named objects, and names the next ones.
    pub async fn delete_next(&mut self, bucket: &impl Bucket, prefix: &str) -> TierResult {
        let deleted = bucket.delete(&mut self.names).await;
        self.name_next(prefix);
        if self.is_empty() {
            *self = Self::default();
        }
        deleted
    }

    fn name_next(&mut self, prefix: &str) {
        // Manifests do not count, so that locked ones do not keep the remote segments.
        let named = self.names.iter().filter(|name| Version::of_manifest(name).is_none()).count();
        let mut room = NAMED_MAX.saturating_sub(named) / 2;

        while room > 0
            && let Some(oldest) = self.unnamed.front_mut()
        {
            let next = oldest.take_first(room);
            room -= next.len();
            self.names.extend(next.iter().flat_map(|it| [it.log_name(prefix), it.meta_name(prefix)]));
            if oldest.is_empty() {
                self.unnamed.pop_front();
            }
        }
    }
}
