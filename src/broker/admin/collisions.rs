//! Refuses the name of a new topic if it is too similar to the name of another topic.

use std::ops::Bound;

use ketcd_base::types::TopicName;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use tokio::sync::{Mutex, MutexGuard};

use crate::errors::ApiError;

/// The most creations that run at once where folders ignore case.
const LOCKS: usize = 64;

pub struct Collisions {
    /// Topics whose names differ only in case would share their folders.
    folders_ignore_case: bool,
    locks: [Mutex<()>; LOCKS],
}

impl Collisions {
    pub fn new(folders_ignore_case: bool) -> Self {
        Self { folders_ignore_case, locks: std::array::from_fn(|_| Mutex::new(())) }
    }

    /// The topics of a request are created side by side. Those that would share their folders take turns, so
    /// that the second finds the first.
    pub async fn lock(&self, name: &str) -> Option<MutexGuard<'_, ()>> {
        if !self.folders_ignore_case {
            return None;
        }

        let hash: usize = name.bytes().map(|byte| usize::from(byte.to_ascii_lowercase())).sum();
        Some(self.locks.get(hash % LOCKS)?.lock().await)
    }

    pub fn check(&self, image: &ClusterImage, name: &TopicName) -> Result<(), ApiError> {
        let refusal = |other: &TopicName, why: &str| {
            let state = if image.topic_names.contains_key(other) { "existing" } else { "deleted" };
            let message = format!("Topic '{name}' collides with {state} topic: {other}{why}");
            ApiError::new(ErrorCode::InvalidTopicException, message)
        };

        if let Some(other) = differing_in_separators(image, name) {
            return Err(refusal(other, ""));
        }
        if self.folders_ignore_case
            && let Some(other) = differing_in_case(image, name)
        {
            return Err(refusal(other, ", because the file system of log.dirs ignores case"));
        }
        Ok(())
    }
}

/// A topic whose name differs only in `.` and `_`. The search tries only prefixes of existing names.
fn differing_in_separators<'i>(image: &'i ClusterImage, name: &TopicName) -> Option<&'i TopicName> {
    let first_from = |text: &str| {
        let mut names = image.topic_names.range::<_, str>((Bound::Included(text), Bound::Unbounded));
        names.next().map(|(name, _)| name)
    };
    let mut parts = name.as_str().split(['.', '_']);
    let mut spellings = vec![parts.next()?.to_owned()];
    for part in parts {
        let longer =
            spellings.iter().flat_map(|text| ['.', '_'].map(|between| format!("{text}{between}{part}")));
        let is_in_use = |text: &String| first_from(text).is_some_and(|name| name.as_str().starts_with(text));
        spellings = longer.filter(is_in_use).collect();
    }
    let mut others = spellings.iter().filter(|text| *text != name.as_str());
    others.find_map(|text| image.topic(text)).map(|topic| &topic.name)
}

/// A topic that is being deleted counts too, because it may still have its folders.
fn differing_in_case<'i>(image: &'i ClusterImage, name: &TopicName) -> Option<&'i TopicName> {
    let mut names = image.topics.values().map(|topic| &topic.name);
    names.find(|other| *other != name && other.as_str().eq_ignore_ascii_case(name.as_str()))
}
