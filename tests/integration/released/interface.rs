//! The names that users write into scripts, settings and dashboards. The same functions collect them from a
//! released program and from the current one, which may have more but not fewer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use harness::client::connect;
use harness::{Broker, eventually, program};
use serde_json::Value;

use super::release::{ADMIN_TOKEN, COMMANDS, DATA, Feature, Release};
use super::transactions;

/// What a broker with the data directory of the release answers.
const ANSWERS: &str = "answers.txt";

/// e5fee00 listed this key among those with an effect, but never used its value. It is still accepted.
const NEVER_READ: &str = "stale.reads";

/// The admin token does not open the history, so this route has these fields only for a user.
const ONLY_FOR_USERS: (&str, &str) = ("route /api/why?topic=records&partition=0", ".audit[]");

/// Commands whose output with `-o json` is collected, from the releases that have them.
const QUERIES: &[&str] = &[
    "acl list",
    "cluster brokers",
    "cluster features",
    "cluster health",
    "config describe",
    "group describe readers",
    "group lag readers",
    "group list",
    "quota list",
    "topic consume records --from start -n 1 --partition 0",
    "topic describe records",
    "topic list",
    "topic list --deleted",
    "txn describe committed",
    "txn list",
    "user list",
];

/// Routes of the admin port, in the same way.
const ROUTES: &[&str] = &[
    "/",
    "/api/cluster",
    "/api/group?group=readers",
    "/api/groups",
    "/api/lag?group=readers",
    "/api/records?topic=events",
    "/api/settings?topic=records",
    "/api/topic?topic=records",
    "/api/topics",
    "/api/traffic",
    "/api/why?topic=records&partition=0",
    "/healthz",
    "/livez",
    "/metrics",
    "/readyz",
    "/startupz",
    "/version",
];

/// Subjects, such as a command, and the names in each, such as its options. In a file, each line is
/// `SUBJECT: NAME NAME ..`.
#[derive(Default)]
pub struct Interface(BTreeMap<String, BTreeSet<String>>);

impl Interface {
    pub fn read(file: &Path) -> Self {
        let mut interface = Self::default();
        for line in std::fs::read_to_string(file).unwrap().lines() {
            let (subject, names) = line.split_once(": ").unwrap();
            interface.add(subject, names.split(' '));
        }
        interface
    }

    pub fn write(&self, file: &Path) {
        let line = |(subject, names): (&String, &BTreeSet<String>)| {
            format!("{subject}: {}\n", Vec::from_iter(names.clone()).join(" "))
        };
        std::fs::write(file, self.0.iter().map(line).collect::<String>()).unwrap();
    }

    pub fn has(&self, subject: &str, name: &str) -> bool {
        self.0.get(subject).is_some_and(|names| names.contains(name))
    }

    fn add(&mut self, subject: &str, names: impl IntoIterator<Item = impl Into<String>>) {
        for name in names {
            self.0.entry(subject.to_owned()).or_default().insert(name.into());
        }
    }

    /// Removes the names with a prefix from a subject.
    fn remove(&mut self, (subject, prefix): (&str, &str)) {
        if let Some(names) = self.0.get_mut(subject) {
            names.retain(|name| !name.starts_with(prefix));
        }
    }

    /// The error lists what is missing.
    fn includes(&self, released: &Self) -> Result<(), String> {
        let all =
            released.0.iter().flat_map(|(subject, names)| names.iter().map(move |name| (subject, name)));
        let missing = all.filter(|(subject, name)| !self.has(subject, name));
        let missing: String = missing.map(|(subject, name)| format!("{subject}: {name}\n")).collect();
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    }
}

/// stdout of a command, if it succeeds.
fn output(program: &Path, command: &str) -> Option<String> {
    let output =
        harness::process::command(program).args(command.split(' ')).env("COLUMNS", "100").output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// The commands that a help lists. Their names are indented by two blanks and end at the next two.
fn subcommands(help: &str) -> Vec<&str> {
    let is_list =
        |line: &&str| !["Arguments:", "Options:", "Examples:"].iter().any(|title| line.starts_with(title));
    let entries =
        help.lines().take_while(is_list).filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    entries.flat_map(|names| names.split(", ")).filter(|name| !["", "help"].contains(name)).collect()
}

/// The options that a help lists, with their variables, and as `OPTION=VALUE` with each value from a list
/// such as `<json|plain>`.
fn options(help: &str) -> Vec<String> {
    // The second line of an example may begin with an option too.
    let help = help.split("\nExamples:").next().unwrap();
    let mut found = Vec::new();
    for line in help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --")) {
        let usage = line.trim_start().split("  ").next().unwrap();
        let (names, value) = usage.split_once('<').unwrap_or((usage, ""));
        let names = names.trim_end_matches([' ', '[', '=']);
        found.extend(names.split(", ").map(str::to_owned));
        if value.contains('|') && !value.contains(char::is_uppercase) {
            let name = names.rsplit(' ').next().unwrap();
            found.extend(
                value.trim_end_matches(['>', ']', '.']).split('|').map(|value| format!("{name}={value}")),
            );
        }
    }
    found.extend(
        help.split("[env:").skip(1).map(|rest| rest.split(['=', ']']).next().unwrap().trim().to_owned()),
    );
    found
}

/// The commands of a program with their options, and the keys of the settings that have an effect.
pub fn commands(program: &Path) -> Interface {
    let mut interface = Interface::default();
    let mut commands = vec![String::new()];
    while let Some(command) = commands.pop() {
        let help = output(program, format!("{command} --help").trim_start())
            .unwrap_or_else(|| panic!("no help for{command}"));
        let subject = format!("ketcd{command}");
        interface.add(&subject, options(&help));
        interface.add(&subject, subcommands(&help));
        commands.extend(subcommands(&help).iter().map(|below| format!("{command} {below}")));
    }
    for (subject, command) in
        [("broker settings", "config list -o json"), ("topic settings", "config list --topic -o json")]
    {
        let keys: Vec<Value> = serde_json::from_str(&output(program, command).unwrap()).unwrap();
        let names = keys.iter().map(|key| key["name"].as_str().unwrap());
        interface.add(subject, names.filter(|name| *name != NEVER_READ));
    }
    interface
}

#[test]
fn commands_options_and_settings_of_every_release_exist() {
    let current = commands(&program::path());
    for release in Release::all() {
        let file = release.file(COMMANDS);
        current
            .includes(&Interface::read(&file))
            .unwrap_or_else(|missing| panic!("gone since {}:\n{missing}", file.display()));
    }
}

/// The paths of all fields below `path` with their types, such as `[].partitions[].leader=number`. A null has
/// no type and is left out.
fn fields(path: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Object(object) => {
            object.iter().flat_map(|(key, value)| fields(&format!("{path}.{key}"), value)).collect()
        }
        Value::Array(array) => array.iter().flat_map(|value| fields(&format!("{path}[]"), value)).collect(),
        Value::Null => Vec::new(),
        Value::Bool(_) => vec![format!("{path}=boolean")],
        Value::Number(_) => vec![format!("{path}=number")],
        Value::String(_) => vec![format!("{path}=string")],
    }
}

/// Adds each metric with its type and the names of its labels. A counter shows its labels only after its
/// first event, such as an error that depends on timing, so those are left out.
fn add_metrics(interface: &mut Interface, text: &str) {
    for family in text.split("# TYPE ").skip(1) {
        let (name, kind) = family.lines().next().unwrap().split_once(' ').unwrap();
        let subject = format!("metric {name}");
        interface.add(&subject, [kind]);
        let samples = family.lines().skip(1).filter(|line| kind != "counter" && !line.starts_with('#'));
        for (_, labels) in samples.filter_map(|sample| sample.split_once('{')) {
            interface.add(
                &subject,
                labels.split("\",").filter_map(|label| Some(format!("{}=", label.split_once('=')?.0))),
            );
        }
    }
}

/// The versions of Kafka's APIs, the fields of the answers of commands and routes, and the metrics.
async fn answers(program: &Path, broker: &Broker) -> Interface {
    let mut interface = Interface::default();
    for (key, (oldest, newest)) in connect(&broker.bootstrap()).await.versions() {
        interface.add(&format!("api {key:02}"), (*oldest..=*newest).map(|version| format!("v{version}")));
    }
    for query in QUERIES {
        if let Some(response) =
            output(program, &format!("{query} -o json --timeout 2m -b {}", broker.bootstrap()))
        {
            interface.add(&format!("ketcd {query}"), fields("", &serde_json::from_str(&response).unwrap()));
        }
    }
    for route in ROUTES {
        let (status, body) = broker.admin_with_token(route, ADMIN_TOKEN);
        if status != 404 {
            interface.add(&format!("route {route}"), [format!("status={status}")]);
            interface
                .add(&format!("route {route}"), fields("", &serde_json::from_str(&body).unwrap_or_default()));
        }
    }
    add_metrics(&mut interface, &broker.admin_with_token("/metrics", ADMIN_TOKEN).1);
    interface
}

pub async fn write_answers(release: &Release, program: &Path) {
    let mut broker = release.broker(release.unpack(DATA));
    broker.set_program(program);
    broker.start();
    // No later test will see it open.
    if release.has(Feature::Transactions) {
        transactions::until_none_is_open(&broker).await;
    }
    answers(program, &broker).await.write(&release.file(ANSWERS));
}

#[tokio::test]
async fn apis_fields_routes_and_metrics_of_every_release_exist() {
    for release in Release::all() {
        let broker = release.open();
        let mut released = Interface::read(&release.file(ANSWERS));
        released.remove(ONLY_FOR_USERS);
        // Some figures appear only after the first measurement, or when a coordinator has loaded its
        // partitions.
        eventually("nothing of the release is missing", async || {
            answers(&program::path(), &broker).await.includes(&released)
        })
        .await;
    }
}
