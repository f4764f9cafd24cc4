//! The configuration of the log cleaner.

use ketcd_base::types::Millis;

use super::table::keys;

/// Minimum memory of one thread for its map of keys, as in Kafka.
const MAP_BYTES_MIN: u64 = 1 << 20;
/// Bounds of the size of one thread's write buffer.
const WRITE_BUFFER_BYTES: (usize, usize) = (64 << 10, 8 << 20);

keys! {
    /// The keys `log.cleaner.*` that are not also topic keys.
    #[derive(Debug, Clone, PartialEq)]
    pub struct CleanerConfig {
        ["Log cleaner"]
        /// Compact the logs of topics with cleanup.policy=compact.
        enable: bool = "log.cleaner.enable = true (boolean)";
        /// Number of threads that compact logs.
        threads: usize = "log.cleaner.threads = 1 (int >=0 cluster-wide)";
        /// Maximum bytes per second that all cleaner threads together read and write.
        io_max_bytes_per_second: f64 =
            "log.cleaner.io.max.bytes.per.second = 1.7976931348623157E308 (double cluster-wide)";
        /// Memory of all cleaner threads together for the offsets of the latest keys. It is allocated only
        /// while a log is compacted, and is at most 1/16 of the memory limit.
        dedupe_buffer_bytes: u64 = "log.cleaner.dedupe.buffer.size = 134217728 (long cluster-wide bytes)";
        /// Memory of all cleaner threads together for reading and writing.
        io_buffer_bytes: usize = "log.cleaner.io.buffer.size = 524288 (int >=0 cluster-wide bytes)";
        /// Maximum fraction of log.cleaner.dedupe.buffer.size that is filled. More keys need another pass.
        load_factor: f64 = "log.cleaner.io.buffer.load.factor = 0.9 (double cluster-wide)";
        /// Pause before the cleaner searches again for logs to compact, if there were none.
        backoff_ms: Millis = "log.cleaner.backoff.ms = 15000 (long >=0 cluster-wide)";
    }
}

impl CleanerConfig {
    /// Makes the buffers of all threads fit into `memory_bytes`.
    pub(crate) fn within(mut self, memory_bytes: usize) -> Self {
        let threads = self.threads.max(1);
        self.io_buffer_bytes = self.io_buffer_bytes.min(memory_bytes / threads / 2);
        let for_maps = memory_bytes.saturating_sub(self.write_buffer_bytes().saturating_mul(threads));
        let wanted = self.dedupe_buffer_bytes.max(MAP_BYTES_MIN * threads as u64);
        self.dedupe_buffer_bytes = wanted.min(for_maps.max(memory_bytes / 2) as u64);
        self
    }

    /// Memory of one thread for its map of keys.
    pub fn map_bytes(&self) -> u64 {
        self.dedupe_buffer_bytes / self.threads.max(1) as u64
    }

    /// Size of one thread's write buffer.
    pub fn write_buffer_bytes(&self) -> usize {
        (self.io_buffer_bytes / 2).clamp(WRITE_BUFFER_BYTES.0, WRITE_BUFFER_BYTES.1)
    }

    /// Number of threads that should run.
    pub const fn running_threads(&self) -> usize {
        if self.enable { self.threads } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_of_all_threads_fit_into_the_memory_of_the_cleaner() {
        for (threads, io_buffer_bytes) in [(1, 512 << 10), (4, 1 << 30), (64, 512 << 10)] {
            let config =
                CleanerConfig { threads, io_buffer_bytes, ..CleanerConfig::default() }.within(16 << 20);
            let all = (config.map_bytes() + config.write_buffer_bytes() as u64) * threads as u64;
            assert!((15 << 20..=16 << 20).contains(&all), "{threads} threads: {all}");
        }
        let small = CleanerConfig::default().within(1 << 20);
        assert!(small.map_bytes() + small.write_buffer_bytes() as u64 <= 1 << 20);
        assert_eq!(CleanerConfig::default().within(1 << 30), CleanerConfig::default());
    }
}
