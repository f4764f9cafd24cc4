//! Memory, restarts and hand-overs do not grow with the data of a broker. Each test counts a cost at two sizes, and fails if a count exceeds
//! its budget. Times are only printed. `tests/README.md` has the method.

mod hand_over;
mod memory;
mod node;
mod reads;
mod reference;
mod run;
mod start;
mod stop;
mod syncs;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
