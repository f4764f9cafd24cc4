//! A small table of numbers in as few bits as they need, with direct access to each row.
//!
//! Offsets and times grow steadily from row to row. So a column stores the straight line from its first to
//! its last value, and for each row only the distance from that line, as Lucene's `DirectMonotonicWriter`
//! does. The values 1000, 1103, 1199, 1300 become the line `999 + 100 * row` and the distances 1, 4, 0, 1,
//! which take three bits each. A constant column takes no bits. All arithmetic wraps, so any value comes back
//! exactly.

#[derive(Debug)]
pub(super) struct Packed<const COLUMNS: usize> {
    lines: [Line; COLUMNS],
    /// The bits of each column's distances.
    widths: [u8; COLUMNS],
    row_bits: usize,
    /// The distances, row after row, beginning at the lowest bit.
    words: Box<[u64]>,
}

#[derive(Debug, Clone, Copy)]
struct Line {
    origin: i64,
    slope: i64,
}

impl Line {
    /// The line that is parallel to the one through the first and the last value, and touches the lowest.
    fn below(values: &[i64]) -> Self {
        let origin = values.first().copied().unwrap_or(0);
        let last = values.last().copied().unwrap_or(0);
        let steps = (values.len() as i64 - 1).max(1);
        let through = Self { origin, slope: last.wrapping_sub(origin) / steps };

        let distances = values.iter().enumerate().map(|(row, value)| value.wrapping_sub(through.at(row)));
        Self { origin: origin.wrapping_add(distances.min().unwrap_or(0)), ..through }
    }

    const fn at(self, row: usize) -> i64 {
        self.origin.wrapping_add(self.slope.wrapping_mul(row as i64))
    }

    const fn distance(self, row: usize, value: i64) -> u64 {
        value.wrapping_sub(self.at(row)).cast_unsigned()
    }
}

#[allow(clippy::indexing_slicing, reason = "each array has COLUMNS elements, and the words cover all rows")]
#[allow(clippy::cast_possible_truncation, reason = "the casts select bits")]
impl<const COLUMNS: usize> Packed<COLUMNS> {
    pub fn new(rows: &[[i64; COLUMNS]]) -> Self {
        let lines: [Line; COLUMNS] =
            std::array::from_fn(|column| Line::below(&Vec::from_iter(rows.iter().map(|row| row[column]))));
        let widths: [u8; COLUMNS] = std::array::from_fn(|column| {
            let distances = rows.iter().enumerate().map(|(at, row)| lines[column].distance(at, row[column]));
            (u64::BITS - distances.max().unwrap_or(0).leading_zeros()) as u8
        });
        let row_bits: usize = widths.iter().copied().map(usize::from).sum();

        // With two spare words, every position has a word and a next one.
        let mut words = vec![0; rows.len() * row_bits / 64 + 2].into_boxed_slice();
        let mut position = 0;
        for (at, row) in rows.iter().enumerate() {
            for (column, value) in row.iter().enumerate() {
                let window = u128::from(lines[column].distance(at, *value)) << (position % 64);
                words[position / 64] |= window as u64;
                words[position / 64 + 1] |= (window >> 64) as u64;
                position += usize::from(widths[column]);
            }
        }
        Self { lines, widths, row_bits, words }
    }

    /// The row at an index that the table has.
    pub fn row(&self, at: usize) -> [i64; COLUMNS] {
        let mut row = [0; COLUMNS];
        let mut position = at * self.row_bits;
        for (column, value) in row.iter_mut().enumerate() {
            let width = self.widths[column];
            let window = self.words[position / 64] as u128 | (self.words[position / 64 + 1] as u128) << 64;
            let distance = (window >> (position % 64)) & ((1 << width) - 1);
            *value = self.lines[column].at(at).wrapping_add(distance as i64);
            position += width as usize;
        }
        row
    }

    #[cfg(test)]
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.words)
    }
}
