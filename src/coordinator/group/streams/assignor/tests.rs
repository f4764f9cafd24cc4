//! Where the assignor puts tasks, and the laws of each result.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone, Default)]
struct Thread {
    process: Name,
    target: Roles,
    offsets: Vec<TaskOffset>,
}

fn threads(processes: &str) -> Vec<Thread> {
    processes.chars().map(|it| Thread { process: it.to_string().into(), ..Thread::default() }).collect()
}

/// The tasks of subtopologies with these numbers of tasks and of standbys.
fn tasks(subtopologies: &[(i32, usize)]) -> BTreeMap<Task, usize> {
    let all = subtopologies.iter().enumerate().flat_map(|(id, &(count, standbys))| {
        (0..count).map(move |partition| (Task { subtopology: id.to_string().into(), partition }, standbys))
    });
    all.collect()
}

fn reassign(threads: &mut [Thread], tasks: &BTreeMap<Task, usize>) {
    let members = threads.iter().map(|it| Candidate {
        process: &it.process,
        previous: &it.target,
        offsets: &it.offsets,
    });
    let targets = assign(&Vec::from_iter(members), tasks);
    threads.iter_mut().zip(targets).for_each(|(thread, target)| thread.target = target);
}

fn active(thread: &Thread) -> BTreeSet<Task> {
    thread.target.iter().filter(|(_, role)| **role == Role::Active).map(|(task, _)| task.clone()).collect()
}

#[test]
fn few_tasks_go_to_different_processes_and_each_member_gets_some_of_each_subtopology() {
    let mut few = threads("aaabbb");
    reassign(&mut few, &tasks(&[(2, 0)]));
    assert_eq!(Vec::from_iter(few.iter().map(|it| it.target.len())), [1, 0, 0, 1, 0, 0]);

    let tasks = tasks(&[(4, 0), (4, 0)]);
    let mut group = threads("a");
    reassign(&mut group, &tasks);
    group.extend(threads("b"));
    reassign(&mut group, &tasks);
    assert!(group.iter().all(|it| it.target.keys().filter(|task| &*task.subtopology == "0").count() == 2));
}

#[test]
fn new_members_get_tasks_of_each_subtopology_from_owners_that_have_one_of_each() {
    let tasks = tasks(&[(4, 0), (4, 0)]);
    let mut group = threads("aabb");
    reassign(&mut group, &tasks);
    group.extend(threads("ccdd"));
    reassign(&mut group, &tasks);
    let moved = group[4..].iter().flat_map(|it| it.target.keys());
    assert_eq!(moved.filter(|task| &*task.subtopology == "0").count(), 2);
}

#[test]
fn tasks_of_a_failed_process_go_to_their_standbys() {
    let tasks = tasks(&[(24, 1)]);
    let mut group = threads("abcd");
    reassign(&mut group, &tasks);
    group.remove(1);
    let before = group.clone();

    reassign(&mut group, &tasks);
    for (before, after) in before.iter().zip(&group) {
        assert!(active(after).iter().all(|task| before.target.contains_key(task)), "{before:?} {after:?}");
    }
}

#[test]
fn restarted_process_gets_the_tasks_whose_state_it_reports() {
    let tasks = tasks(&[(12, 0)]);
    let mut group = threads("abc");
    reassign(&mut group, &tasks);
    let had = active(&group.remove(0));
    reassign(&mut group, &tasks);

    let offset =
        |it: &Task| TaskOffset { subtopology: it.subtopology.clone(), partition: it.partition, offset: 7 };
    group.push(Thread { offsets: had.iter().map(offset).collect(), ..threads("a").remove(0) });
    reassign(&mut group, &tasks);
    assert_eq!(active(&group[2]), had);
}

fn check_laws(group: &[Thread], tasks: &BTreeMap<Task, usize>) {
    let processes = BTreeSet::from_iter(group.iter().map(|it| &it.process)).len();
    for (task, standbys) in tasks {
        let holders = Vec::from_iter(group.iter().filter(|it| it.target.contains_key(task)));
        assert_eq!(holders.iter().filter(|it| it.target[task] == Role::Active).count(), 1);
        assert_eq!(holders.len(), processes.min(standbys + 1));
        assert_eq!(BTreeSet::from_iter(holders.iter().map(|it| &it.process)).len(), holders.len());
    }
    assert!(group.iter().flat_map(|it| it.target.keys()).all(|task| tasks.contains_key(task)));
    let loads = Vec::from_iter(group.iter().map(|it| active(it).len()));
    assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
}

proptest! {
    #[test]
    fn assignment_is_complete_balanced_and_moves_few_tasks(
        first in "[a-d]{1,9}",
        more in "[a-f]{0,4}",
        leaving in 0..4_usize,
        before in prop::collection::vec((0..12, 0..3_usize), 0..4),
        after in prop::option::of(prop::collection::vec((0..12, 0..3_usize), 0..4)),
    ) {
        let mut group = threads(&first);
        reassign(&mut group, &tasks(&before));
        check_laws(&group, &tasks(&before));

        let tasks = tasks(after.as_ref().unwrap_or(&before));
        group.drain(..leaving.min(group.len() - 1));
        group.extend(threads(&more));
        let earlier = group.clone();
        reassign(&mut group, &tasks);
        check_laws(&group, &tasks);
        for (earlier, now) in earlier.iter().zip(&group) {
            let had = BTreeSet::from_iter(active(earlier).into_iter().filter(|it| tasks.contains_key(it)));
            let has = active(now);
            prop_assert!(had.is_subset(&has) || had.is_superset(&has), "no member swaps tasks");
        }

        let settled = group.clone();
        reassign(&mut group, &tasks);
        prop_assert!(settled.iter().zip(&group).all(|(a, b)| a.target == b.target), "nothing moves again");
    }
}
