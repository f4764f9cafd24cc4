//! Single faults in a file of a log.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileFault {
    Removed,
    Emptied,
    Cut,
    Zeroed,
    /// A bit of the byte this far before the last one that is not zero.
    FlippedBeforeEnd(usize),
    /// A bit of this byte of this batch, or of the last one.
    FlippedInHeader {
        batch: usize,
        byte: usize,
    },
}

impl FileFault {
    /// The flips hit the last digit of a checkpoint, and the last producer id of a `.txnindex`.
    pub const OF_ANY_FILE: [Self; 6] = [
        Self::Removed,
        Self::Emptied,
        Self::Cut,
        Self::Zeroed,
        Self::FlippedBeforeEnd(1),
        Self::FlippedBeforeEnd(24),
    ];

    pub fn of_segment() -> Vec<Self> {
        // These bytes are in the offset, the length and the leader epoch, which no checksum covers.
        let in_headers =
            [0, 1, usize::MAX].map(|batch| [6, 7, 11, 14].map(|byte| Self::FlippedInHeader { batch, byte }));
        Self::OF_ANY_FILE.into_iter().chain(in_headers.into_iter().flatten()).collect()
    }

    /// Changes the file in place, so that its maps see the fault.
    pub fn apply(self, path: &Path) {
        let mut bytes = fs::read(path).unwrap();
        let last_used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default();
        match self {
            Self::Removed => return fs::remove_file(path).unwrap(),
            _ if bytes.is_empty() => {}
            Self::Emptied => bytes.clear(),
            Self::Cut => bytes.truncate(last_used / 2),
            Self::Zeroed => bytes.fill(0),
            Self::FlippedBeforeEnd(distance) => bytes[last_used.saturating_sub(distance)] ^= 2,
            Self::FlippedInHeader { batch, byte } => {
                let after = |start: &usize| {
                    let length = u32::from_be_bytes(bytes[start + 8..start + 12].try_into().unwrap());
                    Some(start + 12 + length as usize).filter(|next| *next < last_used)
                };
                let start =
                    std::iter::successors(Some(0), after).take(batch.saturating_add(1)).last().unwrap();
                bytes[start + byte] ^= 1;
            }
        }

        let mut file = fs::File::options().write(true).open(path).unwrap();
        file.write_all(&bytes).unwrap();
        file.set_len(bytes.len() as u64).unwrap();
    }
}
