//! How many blocks are downloaded ahead of the readers of a partition. They hide the latency of the store
//! from a fast reader, but would leave the cache before a slow one gets there. This module does no I/O.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use ketcd_base::types::{Moment, Offset};

const BLOCKS_MAX: usize = 8;
/// No block is downloaded that its reader would reach later than this.
const HORIZON: Duration = Duration::from_secs(8);
/// The factor by which the number grows with each finished block. A consumer is fast while it fills its
/// buffer.
const GROWTH: usize = 3;
const READERS_MAX: usize = 8;

/// Fetches do not name their consumer, so a reader is known by its offset.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    readers: VecDeque<Reader>,
}

#[derive(Debug)]
struct Reader {
    /// The end of the last block that it has finished.
    offset: Offset,
    finished_at: Moment,
    blocks: usize,
}

impl ReadAhead {
    /// Notes that a reader has reached the end of the block with these `offsets`.
    pub fn finish(&mut self, offsets: Range<Offset>, now: Moment) {
        let known = self.readers.iter().position(|reader| reader.offset == offsets.start);
        let blocks = known.and_then(|index| self.readers.remove(index)).map_or(1, |reader| {
            let took_ms = (now - reader.finished_at).as_millis().max(1);
            let within_reach = usize::try_from(HORIZON.as_millis() / took_ms).unwrap_or(BLOCKS_MAX);
            within_reach.min(reader.blocks.max(1) * GROWTH).min(BLOCKS_MAX)
        });

        self.readers.truncate(READERS_MAX - 1);
        self.readers.push_front(Reader { offset: offsets.end, finished_at: now, blocks });
    }

    /// The number of blocks to download after the one at `offset`.
    pub fn blocks_after(&self, offset: Offset) -> usize {
        self.readers.iter().find(|reader| reader.offset == offset).map_or(0, |reader| reader.blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocks_ahead(time_per_block: Duration) -> [usize; 4] {
        let mut ahead = ReadAhead::default();
        [0, 1, 2, 3].map(|block| {
            let start = Offset::ZERO.advance(block);
            ahead.finish(start..start.advance(1), Moment::after_boot(time_per_block * block));
            ahead.blocks_after(start.advance(1))
        })
    }

    #[test]
    fn blocks_are_downloaded_ahead_only_as_far_as_the_reader_gets_soon() {
        assert_eq!(blocks_ahead(Duration::from_millis(50)), [1, 3, 8, 8]);
        assert_eq!(blocks_ahead(Duration::from_secs(4)), [1, 2, 2, 2]);
        assert_eq!(blocks_ahead(Duration::from_secs(40)), [1, 0, 0, 0]);
    }
}
