//! Encoded responses to Metadata requests for all topics. Many clients ask for them again and again, and each
//! describes every partition.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use ketcd_base::types::BrokerId;
use ketcd_metadata::image::ClusterImage;
use parking_lot::Mutex;

/// Most responses that are kept: clients choose the version and the flags.
const KEPT: usize = 4;

/// All that a response depends on, besides the image.
#[derive(Debug, PartialEq, Eq)]
pub struct ResponseKey {
    pub version: i16,
    pub listener: Arc<str>,
    /// Whether the operations on topics, and on the cluster, are asked for.
    pub operations: (bool, bool),
    /// Brokers that are listed although they have died.
    pub died: Vec<BrokerId>,
}

/// The body of a response, and the error codes in it.
#[derive(Debug, Clone)]
pub struct CachedMetadata {
    pub body: Bytes,
    pub errors: Arc<[i16]>,
}

#[derive(Debug, Default)]
pub struct MetadataResponseCache(Mutex<Vec<(Weak<ClusterImage>, ResponseKey, CachedMetadata)>>);

impl MetadataResponseCache {
    /// The response for this image and key. Calls `encode` on a cache miss; other callers wait for that
    /// instead of doing the same.
    pub fn get<E>(
        &self,
        image: &Arc<ClusterImage>,
        key: ResponseKey,
        encode: impl FnOnce() -> Result<CachedMetadata, E>,
    ) -> Result<CachedMetadata, E> {
        let mut kept = self.0.lock();
        kept.retain(|(of, ..)| of.as_ptr() == Arc::as_ptr(image));
        if let Some((.., listing)) = kept.iter().find(|(_, other, _)| *other == key) {
            return Ok(listing.clone());
        }
        let listing = encode()?;
        kept.insert(0, (Arc::downgrade(image), key, listing.clone()));
        kept.truncate(KEPT);
        Ok(listing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_encoded_once_for_an_image_and_a_version() {
        let listings = MetadataResponseCache::default();
        let first = Arc::default();
        let second = Arc::default();
        let is_encoded = |image: &Arc<ClusterImage>, version| {
            let key =
                ResponseKey { version, listener: "A".into(), operations: (false, false), died: Vec::new() };
            let mut is_encoded = false;
            let encode = || {
                is_encoded = true;
                Ok::<_, ()>(CachedMetadata { body: Bytes::new(), errors: Arc::default() })
            };
            listings.get(image, key, encode).unwrap();
            is_encoded
        };
        assert_eq!([12, 13, 12, 13].map(|version| is_encoded(&first, version)), [true, true, false, false]);
        assert_eq!([12, 12].map(|version| is_encoded(&second, version)), [true, false]);
        assert_eq!(
            [1, 2, 3, 4, 12].map(|version| is_encoded(&second, version)),
            [true; 5],
            "the oldest is dropped"
        );
    }
}
