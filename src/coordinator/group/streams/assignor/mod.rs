//! The sticky assignor of streams groups: a pure function of the members and the tasks.
//!
//! The numbers of active tasks of any two members differ by at most one. Within that balance, a task stays
//! with its owner, or else goes where its state already is, because restoring state can take hours. Standbys
//! then even out the numbers of all tasks, as far as each task can be in different processes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ketcd_protocol::messages::streams_group::TaskOffset;

use super::tasks::{Role, Roles, Task};
use crate::group::command::Name;

/// The name by which Kafka knows its assignor with these aims.
pub(super) const NAME: &str = "sticky";

/// A member, as the assignor sees it.
pub(super) struct Candidate<'a> {
    pub(super) process: &'a Name,
    /// Its present target.
    pub(super) previous: &'a Roles,
    /// The tasks whose state its process has reported.
    pub(super) offsets: &'a [TaskOffset],
}

/// Returns the target of each member, in the order of `members`. `standbys` has every task, with the number
/// of standbys that it should get.
pub(super) fn assign(members: &[Candidate<'_>], standbys: &BTreeMap<Task, usize>) -> Vec<Roles> {
    let mut board = Board::default();
    let seats = Vec::from_iter(members.iter().map(|member| board.add_seat(member.process)));
    let mut pasts: Pasts<'_> = standbys.keys().map(|task| (task, Past::default())).collect();
    for (member, seat) in members.iter().zip(&seats) {
        note_past(&mut pasts, member, *seat);
    }

    let owners = assign_active(&mut board, &pasts);
    assign_standbys(&mut board, &pasts, owners, standbys);
    seats.iter().map(|seat| board.targets.remove(seat).unwrap_or_default()).collect()
}

/// The place of a member. The order takes one thread of each process in turn, so that a few tasks do not all
/// go to one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Seat<'a> {
    thread: usize,
    process: &'a Name,
}

/// Where the state of a task is.
#[derive(Default)]
struct Past<'a> {
    owner: Option<Seat<'a>>,
    standbys: Vec<Seat<'a>>,
    /// The processes that have reported offsets, the most advanced first.
    reporters: BTreeSet<(Reverse<i64>, &'a Name)>,
}

type Pasts<'a> = BTreeMap<&'a Task, Past<'a>>;

fn note_past<'a>(pasts: &mut Pasts<'a>, member: &Candidate<'a>, seat: Seat<'a>) {
    for (task, role) in member.previous {
        match (pasts.get_mut(task), role) {
            (Some(past), Role::Active) => past.owner = Some(seat),
            (Some(past), Role::Standby) => past.standbys.push(seat),
            (None, _) => {}
        }
    }
    for TaskOffset { subtopology, partition, offset } in member.offsets {
        if let Some(past) = pasts.get_mut(&Task { subtopology: subtopology.clone(), partition: *partition }) {
            past.reporters.insert((Reverse(*offset), member.process));
        }
    }
}

impl<'a> Past<'a> {
    /// The seats that could take over the task without restoring all its state, the best first.
    fn warm_seats(&self, board: &Board<'a>) -> Vec<Seat<'a>> {
        let holders = self.standbys.iter().chain(&self.owner).map(|seat| seat.process);
        let processes = holders.chain(self.reporters.iter().map(|(_, process)| *process));
        let mut seats = self.standbys.clone();
        seats
            .extend(processes.filter_map(|process| board.seats_of(process).min_by_key(|it| board.load(*it))));
        seats
    }
}

/// Assigns each task as an active one. Returns the tasks with their owners.
fn assign_active<'a>(board: &mut Board<'a>, pasts: &Pasts<'a>) -> Vec<(Seat<'a>, &'a Task)> {
    let Some(share) = pasts.len().checked_div(board.targets.len()) else { return Vec::new() };
    let mut seats_with_more = pasts.len() % board.targets.len();
    let mut owners = Vec::new();
    let mut try_seat = |board: &mut Board<'a>, task: &'a Task, seat: Seat<'a>| {
        let needs_more = board.load(seat) == share;
        let fits = board.load(seat) < share || (needs_more && seats_with_more > 0);
        if fits {
            seats_with_more -= usize::from(needs_more);
            board.put(task, seat, Role::Active);
            owners.push((seat, task));
        }
        fits
    };

    let mut open = in_order_of_keeping(board, pasts, share);
    open.retain(|(task, past)| !past.owner.is_some_and(|seat| try_seat(board, task, seat)));
    open.retain(|(task, past)| !past.warm_seats(board).into_iter().any(|seat| try_seat(board, task, seat)));
    // In this order, the tasks of each subtopology go round all members.
    open.sort_by_key(|(task, _)| *task);
    for (task, _) in open {
        let is_placed = board.least_loaded(task).is_some_and(|seat| try_seat(board, task, seat));
        debug_assert!(is_placed, "the shares add up to all tasks");
    }
    owners
}

/// Sorts the tasks so that an owner with too many gives up the last ones. Those are the tasks whose state a
/// member with less than its `share` has, for example after its restart. Otherwise an owner gives up some
/// tasks of each subtopology, and neighbours begin with different subtopologies.
fn in_order_of_keeping<'a, 'p>(
    board: &Board<'a>,
    pasts: &'p Pasts<'a>,
    share: usize,
) -> Vec<(&'a Task, &'p Past<'a>)> {
    let mut owned: BTreeMap<Seat<'a>, usize> = BTreeMap::new();
    pasts.values().filter_map(|past| past.owner).for_each(|seat| *owned.entry(seat).or_default() += 1);
    let has_room = |seat: &&Seat<'a>| owned.get(seat).is_none_or(|count| *count < share);
    let with_room: BTreeSet<&Name> = board.targets.keys().filter(has_room).map(|seat| seat.process).collect();

    let places = BTreeMap::from_iter(owned.into_keys().zip(0..));
    let subtopologies = BTreeSet::from_iter(pasts.keys().map(|task| &task.subtopology));
    let numbers = BTreeMap::from_iter(subtopologies.into_iter().zip(0..));
    let mut seen: BTreeMap<_, usize> = BTreeMap::new();
    let mut rank = |task: &'a Task, past: &Past<'a>| {
        let mut warm = past.standbys.iter().map(|it| it.process).chain(past.reporters.iter().map(|it| it.1));
        let of_subtopology = seen.entry((past.owner, &task.subtopology)).or_default();
        *of_subtopology += 1;
        let place = past.owner.and_then(|seat| places.get(&seat)).unwrap_or(&0);
        let turn = (place + numbers.get(&task.subtopology).unwrap_or(&0)) % numbers.len();
        (warm.any(|process| with_room.contains(process)), *of_subtopology, turn)
    };

    let mut ranked = Vec::from_iter(pasts.iter().map(|(task, past)| (rank(task, past), (*task, past))));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, task)| task).collect()
}

fn assign_standbys<'a>(
    board: &mut Board<'a>,
    pasts: &Pasts<'a>,
    mut owners: Vec<(Seat<'a>, &'a Task)>,
    wanted: &BTreeMap<Task, usize>,
) {
    let lacks_standby =
        |board: &Board<'a>, task: &Task| wanted.get(task).is_some_and(|it| board.copies(task) <= *it);
    let mut standbys = Vec::new();
    let mut add = |board: &mut Board<'a>, task: &'a Task, seat: Seat<'a>| {
        board.put(task, seat, Role::Standby);
        standbys.push((task, seat));
    };

    for (task, past) in pasts {
        for &seat in past.standbys.iter().chain(&past.owner) {
            if lacks_standby(board, task) && board.may_take(task, seat) {
                add(board, task, seat);
            }
        }
    }

    // The standbys of one process go round all other seats. When that process fails, each of those then has
    // room for the tasks that it has standbys of.
    owners.retain(|(_, task)| lacks_standby(board, task));
    owners.sort_by_key(|(seat, task)| (seat.process, seat.thread, *task));
    for of_process in owners.chunk_by(|(one, _), (other, _)| one.process == other.process) {
        let seats = Vec::from_iter(board.by_load.iter().map(|(_, seat)| *seat));
        let mut turns = seats.iter().copied().cycle();
        for (_, task) in of_process {
            while lacks_standby(board, task)
                && let Some(seat) = turns.by_ref().take(seats.len()).find(|seat| board.may_take(task, *seat))
            {
                add(board, task, seat);
            }
        }
    }
    even_out(board, &mut standbys);
}

/// Moves standbys until none can go to a member that has at least two tasks fewer.
fn even_out<'a>(board: &mut Board<'a>, standbys: &mut [(&'a Task, Seat<'a>)]) {
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for (task, seat) in standbys.iter_mut() {
            board.take_back(task, *seat);
            if let Some(better) = board.least_loaded(task).filter(|it| board.load(*it) < board.load(*seat)) {
                *seat = better;
                has_moved = true;
            }
            board.put(task, *seat, Role::Standby);
        }
    }
}

/// The assignment so far.
#[derive(Default)]
struct Board<'a> {
    /// The number of members of each process.
    threads: BTreeMap<&'a Name, usize>,
    targets: BTreeMap<Seat<'a>, Roles>,
    /// Each seat, with the size of its target.
    by_load: BTreeSet<(usize, Seat<'a>)>,
    /// The processes that hold each task.
    holders: BTreeMap<&'a Task, BTreeSet<&'a Name>>,
}

impl<'a> Board<'a> {
    fn add_seat(&mut self, process: &'a Name) -> Seat<'a> {
        let threads = self.threads.entry(process).or_default();
        let seat = Seat { thread: *threads, process };
        *threads += 1;
        self.targets.insert(seat, Roles::new());
        self.by_load.insert((0, seat));
        seat
    }

    fn seats_of(&self, process: &'a Name) -> impl Iterator<Item = Seat<'a>> + use<'a> {
        (0..self.threads.get(process).copied().unwrap_or(0)).map(move |thread| Seat { thread, process })
    }

    fn load(&self, seat: Seat<'a>) -> usize {
        self.targets.get(&seat).map_or(0, Roles::len)
    }

    /// The number of members that hold `task`.
    fn copies(&self, task: &Task) -> usize {
        self.holders.get(task).map_or(0, BTreeSet::len)
    }

    fn may_take(&self, task: &Task, seat: Seat<'a>) -> bool {
        self.holders.get(task).is_none_or(|processes| !processes.contains(seat.process))
    }

    /// The seat with the fewest tasks among those that may take `task`.
    fn least_loaded(&self, task: &Task) -> Option<Seat<'a>> {
        self.by_load.iter().map(|(_, seat)| *seat).find(|seat| self.may_take(task, *seat))
    }

    fn put(&mut self, task: &'a Task, seat: Seat<'a>, role: Role) {
        self.holders.entry(task).or_default().insert(seat.process);
        self.change(seat, |target| target.insert(task.clone(), role));
    }

    fn take_back(&mut self, task: &'a Task, seat: Seat<'a>) {
        self.holders.entry(task).or_default().remove(seat.process);
        self.change(seat, |target| target.remove(task));
    }

    fn change<T>(&mut self, seat: Seat<'a>, change: impl FnOnce(&mut Roles) -> T) {
        let target = self.targets.entry(seat).or_default();
        self.by_load.remove(&(target.len(), seat));
        change(target);
        self.by_load.insert((target.len(), seat));
    }
}

#[cfg(test)]
mod tests;
