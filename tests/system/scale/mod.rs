//! Memory, restarts and hand-overs do not grow with the data of a broker, nor the cost of a request with the
//! number of clients. Each test counts a cost at two sizes, and fails if a count exceeds its budget. Times
//! are only printed. `tests/README.md` has the method.

mod churn;
mod clients;
mod groups;
mod hand_over;
mod memory;
mod node;
mod reads;
mod rebalance;
mod reference;
mod replication;
mod run;
mod start;
mod stop;
mod syncs;
mod transactions;
mod year;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
