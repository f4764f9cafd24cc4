//! The partition of a key, such as a group id: Kafka's partitioner, so that tools compute the same partition.

/// `Utils.abs(key.hashCode()) % partitions`.
pub fn partition_of(key: &str, partitions: i32) -> i32 {
    let hash =
        key.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_map_to_the_same_partitions_as_in_kafka() {
        // Values of `java.lang.String.hashCode`: 0, 97, 98629247, -1906497762, -409444148.
        let groups = [("", 0), ("a", 47), ("group", 47), ("my-group", 12), ("größe-π-😀", 48)];
        for (group, partition) in groups {
            assert_eq!(partition_of(group, 50), partition, "{group}");
        }
    }

    #[test]
    fn minimum_hash_maps_to_partition_0() {
        // hashCode() == Integer.MIN_VALUE.
        assert_eq!(partition_of("polygenelubricants", 50), 0);
    }
}
