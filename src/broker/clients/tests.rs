use std::net::Ipv4Addr;

use ketcd_security::Principal;
use ketcd_security::sasl::login::Login;
use uuid::Uuid;

use super::table::{KEPT_AFTER_LEAVING, LEFT_MAX};
use super::usage::{OWN_TOPICS, SHARED_TOPICS};
use super::*;

struct World {
    clock: Clock,
    clients: Arc<Clients>,
    image: ClusterImage,
}

impl World {
    fn new() -> Self {
        let clock = Clock::manual(0);
        Self { clients: Clients::new(clock.clone()), clock, image: ClusterImage::default() }
    }

    fn request(&self, connection: &ConnectionClient, user: &str, client_id: &str) {
        let login = Login::of(Principal::user(user));
        connection.count_request(&self.clients, &login, Ipv4Addr::LOCALHOST.into(), client_id, 100);
    }

    /// Returns a connection that has sent one request.
    fn connect(&self, user: &str, client_id: &str) -> ConnectionClient {
        let connection = ConnectionClient::default();
        self.request(&connection, user, client_id);
        connection
    }

    fn list(&self) -> Vec<ClientReport> {
        let mut list = self.clients.list(&ClientFilter::default(), &self.image, |_| true);
        list.sort_by(|a, b| a.identity.cmp(&b.identity));
        list
    }

    fn sample_after(&self, time: Duration) {
        self.clock.advance(time);
        self.clients.sample(&self.image);
    }
}

fn topic(number: usize) -> TopicId {
    TopicId::new(Uuid::from_u128(number as u128 + 1)).unwrap()
}

#[test]
fn connections_of_one_client_share_a_row_which_outlives_them_for_a_while() {
    let world = World::new();
    let connections = [("al", "app"), ("al", "app"), ("bo", "app")].map(|(user, id)| world.connect(user, id));
    let counts = || Vec::from_iter(world.list().iter().map(|client| client.figures.connections));
    assert_eq!(counts(), [2, 1]);

    let [_stays, second, of_other_user] = connections;
    drop((second, of_other_user));
    assert_eq!(counts(), [1, 0]);
    world.sample_after(KEPT_AFTER_LEAVING - SAMPLE_INTERVAL);
    assert_eq!(counts(), [1, 0]);
    world.sample_after(SAMPLE_INTERVAL);
    assert_eq!(counts(), [1]);
    assert_eq!(Vec::from_iter(world.clients.totals_of_users().into_keys()), ["al"]);
}

#[test]
fn rate_covers_the_time_since_the_sample_before_the_last() {
    let world = World::new();
    let connection = world.connect("al", "app");
    (1..60).for_each(|_| world.request(&connection, "al", "app"));
    let rate = || world.list()[0].figures.requests_per_second;

    world.sample_after(SAMPLE_INTERVAL);
    assert_eq!((rate(), world.list()[0].figures.bytes_in_per_second), (2.0, 200.0));
    world.sample_after(SAMPLE_INTERVAL);
    assert_eq!(rate().to_string(), "0");
}

#[test]
fn client_that_keeps_changing_its_id_fills_a_bounded_table_and_its_user_loses_no_bytes() {
    let world = World::new();
    let _steady = world.connect("bo", "steady");
    let changing = ConnectionClient::default();
    (0..3 * LEFT_MAX)
        .for_each(|number| world.request(&changing, "al", &format!("{number}{}", "é".repeat(500))));

    let list = world.list();
    assert_eq!(list.len(), LEFT_MAX + 2);
    assert!(list.iter().all(|client| client.identity.client_id.len() <= 128));
    assert_eq!(list.last().unwrap().identity.client_id, "steady");
    assert_eq!(world.clients.totals_of_users()["al"].received_bytes, 300 * LEFT_MAX as u64);
}

#[test]
fn connection_is_not_listed_before_its_login() {
    let world = World::new();
    let connection = ConnectionClient::default();
    connection.set_software("java", "4.3.1");
    connection.count_request(&world.clients, &Login::default(), Ipv4Addr::LOCALHOST.into(), "app", 10);
    assert_eq!(world.list(), []);

    world.request(&connection, "al", "app");
    assert_eq!(world.list()[0].identity.software.as_deref(), Some("java 4.3.1"));
}

#[test]
fn client_with_very_many_topics_leaves_the_others_their_own_room() {
    let mut world = World::new();
    world.image.put_topic(topic(0), 1, Vec::new());
    let (greedy, modest) = (world.connect("al", "greedy"), world.connect("bo", "modest"));
    (0..=OWN_TOPICS + SHARED_TOPICS).for_each(|number| greedy.note_topic(topic(number), TopicUse::Reads));
    modest.note_topic(topic(0), TopicUse::Writes);

    let topics = |it: &ClientReport| (it.writes.len(), it.reads.len(), it.has_more_topics);
    assert_eq!(Vec::from_iter(world.list().iter().map(topics)), [(0, 1, true), (1, 0, false)]);
    assert!(world.clients.topic_room.is_used_up());
    world.sample_after(SAMPLE_INTERVAL);
    assert!(!world.clients.topic_room.is_used_up(), "the topics that do not exist are forgotten");
}

#[test]
fn filter_by_a_hidden_topic_finds_nobody() {
    let mut world = World::new();
    world.image.put_topic(topic(0), 1, Vec::new());
    let connection = world.connect("al", "app");
    connection.note_topic(topic(0), TopicUse::Writes);

    let filter = ClientFilter { topic: Some(format!("topic-{}", topic(0))), user: None };
    let found = |sees: bool| world.clients.list(&filter, &world.image, |_| sees).len();
    assert_eq!((found(true), found(false)), (1, 0));
}
