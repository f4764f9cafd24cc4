//! The virtual time, the driver's log, and the outcome with which a history ends.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::checker::{Checked, Violation};
use crate::history::json;

/// What the driver tells the runner, as one line of JSON on its standard output.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub violation: Option<Violation>,
    /// The hash of the schedule.
    pub hash: u64,
    pub virtual_seconds: u64,
    /// The names of the accidents, each with an action that ran before it had healed.
    pub meetings: BTreeSet<(String, String)>,
}

thread_local! {
    static MEETINGS: RefCell<BTreeSet<(String, String)>> = RefCell::default();
}

/// The virtual time since the history began.
pub fn now() -> Duration {
    Duration::from_nanos(world::with(|world| world.now - world::BEGINNING).cast_unsigned())
}

/// The time on a clock that is right, since 1970.
pub fn wall_clock() -> Duration {
    Duration::from_nanos(world::with(|world| world.wall_clock(world::CLIENTS)).cast_unsigned())
}

/// Lets virtual time pass.
pub async fn pause(ms: u64) {
    support::pause(Duration::from_millis(ms)).await;
}

/// Writes a line to `history.log`, with the time as the brokers' logs have it.
pub fn note(text: impl Display) {
    eprintln!("{} {text}", humantime::format_rfc3339_millis(UNIX_EPOCH + wall_clock()));
}

pub fn note_meeting(accident: String, action: String) {
    MEETINGS.with_borrow_mut(|meetings| meetings.insert((accident, action)));
}

/// Ends the history if a rule is broken.
pub fn check(checked: Checked) {
    if let Err(violation) = checked {
        fail(violation);
    }
}

pub fn fail(violation: Violation) -> ! {
    note(&violation);
    finish(Some(violation))
}

pub fn finish(violation: Option<Violation>) -> ! {
    let hash = world::with(|world| world.hash);
    let outcome = Outcome { violation, hash, virtual_seconds: now().as_secs(), meetings: MEETINGS.take() };
    println!("{}", json(&outcome));
    std::process::exit(0)
}
