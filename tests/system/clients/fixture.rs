//! The client programs of a test, and the broker that most tests share.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use harness::process::complaints;
use harness::{Broker, Wait, skip};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::clients::agent::Agent;
use crate::clients::family::Family;
use crate::clients::kcat_program::Kcat;

/// One program for each client library, started at its first command. They belong to one test, so no other
/// test waits for them or fails with them.
pub struct Clients {
    bootstrap: String,
    /// Variables of the client programs, with their TLS and SASL settings.
    variables: Vec<(&'static str, String)>,
    data: Option<PathBuf>,
    programs: BTreeMap<Family, Mutex<Option<Agent>>>,
    is_on_shared_broker: bool,
}

/// The programs for the shared broker that passed tests have left, because a start costs more than most
/// tests.
static IDLE: Mutex<BTreeMap<Family, Vec<Agent>>> = Mutex::new(BTreeMap::new());

/// The session timeout of members that do not die. It is longer than any wait, so a test fails if the group
/// misses that a member left.
pub const LONG_SESSION_MS: u64 = 180_000;
/// The session timeout in tests whose members die: the shortest that Kafka allows by default. On a busy
/// machine a living member may lose its session too, which these tests allow.
pub const SHORT_SESSION_MS: u64 = 6000;

/// Starts a broker with this session timeout for members of the consumer protocol.
pub fn broker_with_sessions(session_ms: u64) -> Broker {
    let settings = [
        &format!("group.consumer.min.session.timeout.ms={session_ms}"),
        &format!("group.consumer.max.session.timeout.ms={session_ms}"),
        &format!("group.consumer.session.timeout.ms={session_ms}"),
        "group.consumer.min.heartbeat.interval.ms=1000",
        "group.consumer.max.heartbeat.interval.ms=1000",
        "group.consumer.heartbeat.interval.ms=1000",
        "log.cleaner.backoff.ms=1000",
    ];
    Broker::start_dev(&settings.map(|setting| ["--set", setting]).concat())
}

/// Clients of the broker that all tests share. No test stops it.
pub fn shared() -> Clients {
    let mut clients = match std::env::var("KETCD_TEST_BOOTSTRAP") {
        Ok(bootstrap) => Clients::at(bootstrap, Vec::new()),
        Err(_) => Clients::of(&SHARED),
    };
    clients.is_on_shared_broker = true;
    clients
}

static SHARED: LazyLock<Broker> = LazyLock::new(|| broker_with_sessions(LONG_SESSION_MS));

/// [`shared`] if `family` can run on this machine; otherwise the test is skipped.
pub fn with(family: Family) -> Option<Clients> {
    match family.missing() {
        Some(why) => {
            skip(&why);
            None
        }
        None => Some(shared()),
    }
}

impl Clients {
    pub fn of(broker: &Broker) -> Self {
        let mut clients = Self::at(broker.bootstrap(), Vec::new());
        clients.data = Some(broker.data().to_owned());
        clients
    }

    /// Clients whose programs get `variables`.
    pub fn at(bootstrap: String, variables: Vec<(&'static str, String)>) -> Self {
        let families = Family::ALL.into_iter().chain([Family::Sarama]);
        let programs = families.map(|family| (family, Mutex::new(None))).collect();
        Self { bootstrap, variables, data: None, programs, is_on_shared_broker: false }
    }

    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The broker's files; `None` for a broker that this test did not start.
    pub fn data(&self) -> Option<&Path> {
        self.data.as_deref()
    }

    /// Sends `command` to `family`'s program. The response may be a Kafka error (`code`); any other failure
    /// panics.
    pub fn try_ask(&self, family: Family, command: &Value) -> Value {
        if family == Family::Kcat {
            return Kcat::new(&self.bootstrap).ask(command);
        }
        let mut program = self.programs[&family].lock();
        let agent = program.get_or_insert_with(|| self.idle_or_new(family));
        agent.ask(command).unwrap_or_else(|| {
            panic!("{} does not answer to {command}\n{}{}", family.name(), agent.errors(), self.broker_log())
        })
    }

    fn idle_or_new(&self, family: Family) -> Agent {
        let idle = self.is_on_shared_broker.then(|| IDLE.lock().get_mut(&family)?.pop()).flatten();
        idle.unwrap_or_else(|| {
            Agent::start(family.name(), family.command(&self.bootstrap).envs(self.variables.iter().cloned()))
        })
    }

    /// Same as [`Clients::try_ask`], but an error response panics too.
    pub fn ask(&self, family: Family, command: &Value) -> Value {
        let response = self.try_ask(family, command);
        if response.get("error").is_some() || response.get("unsupported").is_some() {
            panic!("{}: {command}\nanswered {response}\n{}", family.name(), self.broker_log());
        }
        response
    }

    /// Sends `command`, which must fail, and returns the Kafka error code.
    pub fn refused(&self, family: Family, command: &Value) -> i64 {
        let response = self.try_ask(family, command);
        response["code"].as_i64().unwrap_or_else(|| {
            panic!(
                "{}: {command}\nshould be refused, answered {response}\n{}",
                family.name(),
                self.broker_log()
            )
        })
    }

    /// Repeats `command` until `done` returns true for the response.
    pub fn until(&self, family: Family, command: &Value, done: impl Fn(&Value) -> bool) -> Value {
        let wait = Wait::until(&format!("{} has the wanted answer to {command}", family.name()));
        loop {
            let response = self.try_ask(family, command);
            if done(&response) {
                return response;
            }
            wait.again_blocking(response);
        }
    }

    /// Creates a topic with `family` if it can, otherwise with the first available client that can.
    pub fn create_topic(&self, family: Family, topic: &str, partitions: u32, configs: &Value) {
        let creator = if family.administers() { family } else { self.creator() };
        let create =
            json!({"do": "create_topic", "topic": topic, "partitions": partitions, "configs": configs});
        self.ask(creator, &create);
        let describe = json!({"do": "describe_topic", "topic": topic});
        self.until(creator, &describe, |response| response["partitions"] == partitions);
    }

    /// An available client that can administer topics.
    pub fn creator(&self) -> Family {
        let can = |family: &Family| family.administers() && family.missing().is_none();
        Family::ALL.into_iter().find(can).expect("at least one client that makes topics")
    }

    /// `family` if it reads records, otherwise the first available client that does.
    pub fn reader(&self, family: Family) -> Family {
        let can = |family: &Family| family.consumes() && family.missing().is_none();
        if family.consumes() {
            family
        } else {
            [Family::ConfluentKafka, Family::Java].into_iter().chain(Family::ALL).find(can).expect("a reader")
        }
    }

    /// The end of the shared broker's log. A test's own broker prints it when it is dropped.
    fn broker_log(&self) -> String {
        if !self.is_on_shared_broker || self.data.is_none() {
            return String::new();
        }
        format!("--- from the broker's log:\n{}", complaints(&SHARED.output()))
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        if self.is_on_shared_broker && !std::thread::panicking() {
            // kafkajs runs a timer every millisecond for each idle connection, which costs more than a new
            // start.
            self.programs.remove(&Family::Kafkajs);
            for (family, program) in &mut self.programs {
                IDLE.lock().entry(*family).or_default().extend(program.get_mut().take());
            }
        }
    }
}
