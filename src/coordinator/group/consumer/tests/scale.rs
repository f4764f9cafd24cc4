//! Large groups: the cost of a heartbeat without changes does not depend on the size of the group.

use std::time::Duration;

use ketcd_base::types::Clock;
use ketcd_protocol::error::ErrorCode;

use super::client::Client;
use super::world::World;
use crate::group::command::{Command, GroupState, Response};

fn joined(world: &mut World, members: usize) -> Vec<Client> {
    let mut clients: Vec<Client> =
        (0..members).map(|number| Client::new(number, 0, false, false, false)).collect();
    for client in &mut clients {
        client.topics = vec!["t".into()];
        beat(world, client);
    }
    clients
}

fn beat(world: &mut World, client: &mut Client) -> usize {
    client.carry_out();
    let (_, result) = world.ask(client.request(&world.image).unwrap());
    for (_, response) in result.responses {
        assert!(
            matches!(&response, Response::ConsumerHeartbeat(a) if a.error == ErrorCode::None),
            "{response:?}"
        );
        client.receive(response);
    }
    result.records.len()
}

fn settle(world: &mut World, clients: &mut [Client]) {
    for _ in 0..20 {
        world.advance(1000);
        for client in &mut *clients {
            beat(world, client);
        }
        if &*world.described().state == GroupState::Stable.name() {
            clients.iter_mut().for_each(|client| drop(client.carry_out()));
            return;
        }
    }
    panic!("not settled: {:?}", world.described().state);
}

/// A stable group in which each member has three partitions and has acknowledged them.
fn stable_group(members: usize) -> (World, Vec<Client>) {
    let mut world = World::new();
    world.set_topic("t", 3 * members);
    let mut clients = joined(&mut world, members);
    settle(&mut world, &mut clients);
    for client in &mut clients {
        beat(&mut world, client);
    }
    (world, clients)
}

/// The CPU time of ten heartbeats without changes: the median over all members, which an interruption does
/// not change.
fn cost_of_heartbeats(world: &mut World, clients: &mut [Client]) -> Duration {
    let cost = |ten: &mut [Client]| {
        let begin = Clock::cpu_time_of_thread();
        for client in ten {
            assert_eq!(beat(world, client), 0, "nothing changed, so nothing is written");
        }
        Clock::cpu_time_of_thread() - begin
    };
    let mut costs: Vec<_> = clients.chunks_mut(10).map(cost).collect();
    costs.sort();
    costs[costs.len() / 2]
}

#[test]
fn group_of_1000_members_rebalances_when_one_leaves() {
    let (mut world, mut clients) = stable_group(50);
    let small = cost_of_heartbeats(&mut world, &mut clients);
    let (mut world, mut clients) = stable_group(1000);
    let large = cost_of_heartbeats(&mut world, &mut clients);
    assert!(large < small * 8, "heartbeats cost {small:?} with 50 members, {large:?} with 1000");
    let gone = clients.pop().unwrap();
    world.ask(gone.goodbye(false).unwrap());
    settle(&mut world, &mut clients);
    let owned: usize = clients.iter().map(|client| client.owned.len()).sum();
    assert_eq!(owned, 3000);
}

#[test]
fn group_refuses_members_beyond_its_max_size() {
    let mut world = World::new();
    world.settings.consumer_max_size = 3;
    world.set_topic("t", 3);
    let mut clients = joined(&mut world, 3);
    let mut late = Client::new(9, 0, false, false, false);
    late.topics = vec!["t".into()];
    let Command::ConsumerHeartbeat(request) = late.request(&world.image).unwrap() else { panic!() };
    let (_, result) = world.ask(Command::ConsumerHeartbeat(request));
    let Response::ConsumerHeartbeat(response) = &result.responses[0].1 else { panic!() };
    assert_eq!(response.error, ErrorCode::GroupMaxSizeReached);
    assert_eq!(
        response.message.as_deref(),
        Some("The consumer group has reached its maximum capacity of 3 members.")
    );
    settle(&mut world, &mut clients);
}
