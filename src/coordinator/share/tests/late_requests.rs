//! Requests that a broker has abandoned and repeated, and whose first copy arrives late.

use ketcd_protocol::state_id::StateId;

use super::*;
use crate::share::shard::OTHER_STATE;

impl Store {
    fn present_state(&mut self) -> Option<StateId> {
        self.ask(SummarizeState { state: Some(StateId::default()), ..SummarizeState::default() }).state
    }

    fn start_offset(&mut self) -> i64 {
        self.ask(SummarizeState::default()).start_offset
    }
}

#[test]
fn late_deletion_keeps_the_state_that_was_initialized_since() {
    let mut store = Store::initialized();
    let delete = DeleteState { index: 0, state: store.present_state() };
    assert_eq!(store.ask(delete.clone()).error, ErrorCode::None);
    store.initialize(1, 7);

    assert_eq!(store.ask(delete).error, OTHER_STATE);
    assert_eq!(store.start_offset(), 7);
}

#[test]
fn late_initialization_does_not_bring_a_deleted_state_back() {
    let mut store = Store::initialized();
    store.ask(DeleteState::default());
    let initialize =
        InitializeState { index: 0, state_epoch: 5, start_offset: 7, state: store.present_state() };
    assert_eq!(store.ask(initialize.clone()).error, ErrorCode::None);
    store.ask(DeleteState::default());

    assert_eq!(store.ask(initialize.clone()).error, OTHER_STATE);
    store.initialize(1, 0);
    assert_eq!(store.ask(initialize).error, OTHER_STATE);
    assert_eq!(store.start_offset(), 0);
}

#[test]
fn late_load_does_not_forget_what_was_acknowledged_since() {
    let mut store = Store::initialized();
    store.load(3);
    let state = store.present_state();
    let read = ReadState { index: 0, leader_epoch: 3, checked_epoch: 3, valid_end: 10, state };
    assert_eq!(store.ask(read.clone()).error, ErrorCode::None);
    store.write(3, &Progress::at(50));

    assert_eq!(store.ask(read).error, OTHER_STATE);
    assert_eq!(store.start_offset(), 50);
}

#[test]
fn late_write_does_not_make_a_later_group_of_the_same_name_skip_records() {
    let mut store = Store::initialized();
    store.load(0);
    let state = store.present_state();
    let write = WriteState { state_epoch: 1, start_offset: 9, state, ..WriteState::default() };
    assert_eq!(store.ask(write.clone()).state, state, "the next write needs no second attempt");
    store.ask(DeleteState::default());
    store.initialize(1, 0);
    store.load(0);

    assert_eq!(store.ask(write).error, OTHER_STATE);
    assert_eq!(store.start_offset(), 0);
}
