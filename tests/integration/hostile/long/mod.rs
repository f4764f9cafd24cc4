//! Clients that use up the broker's resources. After each test the broker runs, has not panicked, and has
//! freed its memory.
//!
//! - [`all_at_once`]: all kinds of load together, within the memory limit.
//! - [`connections`]: as many connections as the broker accepts, without a login.
//! - [`floods`]: half-sent frames, the largest frames, batches and look-ups that decompress to gigabytes,
//!   fetch sessions for partitions that do not exist, clients that do not read. A normal client runs at the
//!   same time: all its requests are answered, and their latency is printed next to that of the machine's
//!   loopback (`make hostile`).
//! - [`large_log`]: normal clients, but more records than memory.
//! - [`largest_requests`]: the largest request of each API that the broker admits.

mod all_at_once;
mod connections;
mod floods;
mod large_log;
mod largest_requests;
mod normal_client;
