//! Values in etcd that another program or another version wrote. The input has lines with a key and its
//! value, in turn.

use ketcd::metadata::image::apply::{Change, KeyEvent, apply, from_snapshot};
use ketcd::metadata::image::{ClusterImage, ReplicaEntry};
use ketcd::metadata::keys::Keys;
use ketcd::replication::election::{ElectionRules, ballot};

pub fn run(data: &[u8]) {
    let keys = Keys::of_cluster("fuzz");
    let mut lines = data.split(|byte| *byte == b'\n');
    let mut events = Vec::new();
    while let Some(key) = lines.next()
        && let Some(value) = lines.next()
    {
        let mod_revision = i64::try_from(events.len()).unwrap() + 1;
        let key = [keys.prefix().as_bytes(), key].concat();
        let change = if value.is_empty() {
            Change::Delete
        } else {
            Change::Put { value: value.to_vec(), create_revision: mod_revision }
        };
        events.push(KeyEvent { key, mod_revision, change });
    }
    let revision = i64::try_from(events.len()).unwrap();
    decide(&from_snapshot(&keys, &events, revision).image);
    let mut image = ClusterImage::default();
    for event in events {
        image = apply(&keys, &image, &[event], 0).image;
    }
    decide(&image);
}

/// Runs the decisions that brokers make from an image.
fn decide(image: &ClusterImage) {
    let rules = ElectionRules { min_insync_replicas: 2, unclean: true };
    for (topic, state) in &image.topics {
        for partition in (0..).take(state.partitions.len().min(8)) {
            for (id, broker) in image.brokers.iter().take(4) {
                let me = ReplicaEntry { id: *id, epoch: broker.epoch };
                drop(ballot(image.at(*topic, partition), me, rules));
            }
        }
    }
}
