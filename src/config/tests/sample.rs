//! Generates the files in `config/` from the registry, and compares them.

use std::fmt::Write as _;

use super::{load_file, options};
use crate::key::Key;
use crate::registry::BROKER_KEYS;
use crate::sources::convert::{toml_name, toml_value};
use crate::sources::origin::Mode;

/// `config/ketcd.toml`: every key that takes effect, with its documentation and its default, commented out.
fn ketcd_toml() -> String {
    let mut text = String::from(
        "# All keys that take effect, with their defaults. Uncomment what you change.\n\
         # Times can be written as \"7d\" or \"1h 30m\", sizes as \"64MiB\". `ketcd config explain KEY` \
         shows more about a key,\n\
         # `ketcd config check FILE` finds errors, `ketcd config show --origin` shows where each value comes \
         from.\n# Generated from the registry of keys (src/config/registry).\n",
    );
    let mut headings: Vec<&str> = Vec::new();
    for key in BROKER_KEYS.keys.iter().filter(|key| listed(key)) {
        if !headings.contains(&key.heading) {
            headings.push(key.heading);
        }
    }
    for heading in headings {
        let _ = write!(text, "\n## {heading}\n");
        for key in BROKER_KEYS.keys.iter().filter(|key| listed(key) && key.heading == heading) {
            text.push('\n');
            comment(&mut text, key.doc);
            let name = toml_name(key, BROKER_KEYS.iter().filter(|key| listed(key)));
            let _ = writeln!(text, "#{name} = {}", toml_value(key, key.default.unwrap_or_default()));
        }
    }
    text
}

/// `config/dev.toml`: what `ketcd dev` sets over the defaults.
fn dev_toml() -> String {
    let mut text = String::from(
        "# What `ketcd dev` sets instead of the defaults in config/ketcd.toml: one node with an embedded \
         etcd.\n# `ketcd broker --config config/dev.toml` does the same. Generated from \
         src/config/sources/origin.rs.\n\n",
    );
    for (name, value) in Mode::Dev.bundle() {
        if let Some(key) = BROKER_KEYS.get(name) {
            let _ = writeln!(text, "{name} = {}", toml_value(key, value));
        }
    }
    text
}

/// `config/server.properties`: a production broker in Kafka's format.
fn server_properties() -> String {
    let mut text = String::from(
        "# A broker of a cluster, in the format of Kafka's server.properties. Existing files work too: \
         etcd.endpoints replaces\n\
         # the keys of Kafka's metadata quorum, which have no effect. Generated from the registry of keys.\n",
    );
    for (name, value) in SERVER_PROPERTIES {
        let Some(key) = BROKER_KEYS.get(name) else { continue };
        text.push('\n');
        comment(&mut text, key.doc);
        let _ = writeln!(text, "{name}={value}");
    }
    text
}

const SERVER_PROPERTIES: &[(&str, &str)] = &[
    ("node.id", "0"),
    ("etcd.endpoints", "http://127.0.0.1:2379"),
    ("cluster.name", "ketcd"),
    ("listeners", "PLAINTEXT://:9092"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("log.dirs", "/var/lib/ketcd"),
    ("num.partitions", "1"),
    ("min.insync.replicas", "1"),
    ("auto.create.topics.enable", "true"),
    ("log.retention.hours", "168"),
    ("log.segment.bytes", "1073741824"),
    ("log.retention.check.interval.ms", "300000"),
    ("admin.listen", "127.0.0.1:9192"),
];

fn listed(key: &Key) -> bool {
    key.takes_effect() && !key.internal
}

/// Appends `text` as comment lines of at most 110 characters.
fn comment(out: &mut String, text: &str) {
    let mut line = String::from("#");
    for word in text.split_whitespace() {
        if line.len() + 1 + word.len() > 110 {
            out.push_str(&line);
            out.push('\n');
            line = String::from("#");
        }
        line.push(' ');
        line.push_str(word);
    }
    out.push_str(&line);
    out.push('\n');
}

fn same_as_file(name: &str, generated: &str) {
    let path = support::repository("config").join(name);
    if std::env::var_os("KETCD_BLESS").is_some() {
        std::fs::write(&path, generated).unwrap();
    }
    let file = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(file == generated, "config/{name} differs from the registry: run with KETCD_BLESS=1");
}

#[test]
fn files_in_config_match_registry() {
    same_as_file("ketcd.toml", &ketcd_toml());
    same_as_file("dev.toml", &dev_toml());
    same_as_file("server.properties", &server_properties());
}

#[test]
fn every_default_in_ketcd_toml_loads_unchanged() {
    let text: String = ketcd_toml()
        .lines()
        .filter_map(|line| line.strip_prefix('#'))
        .filter(|line| line.contains(" = ") && !line.starts_with([' ', '#']))
        // A key without a default has an empty value there, which means "not set".
        .filter(|line| !(line.ends_with("= \"\"") || line.ends_with("= []") || line.ends_with("= ")))
        .map(|line| format!("{line}\n"))
        .collect();
    let mut with_etcd = options(Mode::Broker);
    with_etcd.set = vec!["etcd.endpoints=embedded".to_owned()];
    let config = load_file(with_etcd, "ketcd.toml", &text).unwrap();
    let mut compared = 0;
    for key in BROKER_KEYS.iter().filter(|key| listed(key)) {
        let Some(default) = key.default_value() else { continue };
        assert_eq!(config.settings().get(key.name).unwrap().value, default, "{}", key.name);
        compared += 1;
    }
    assert!(compared > 45, "{compared}");
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());
}

#[test]
fn other_samples_load_without_warnings() {
    let server = load_file(options(Mode::Broker), "server.properties", &server_properties()).unwrap();
    assert!(server.warnings().is_empty(), "{:?}", server.warnings());
    let dev = load_file(options(Mode::Broker), "dev.toml", &dev_toml()).unwrap();
    assert!(dev.warnings().is_empty(), "{:?}", dev.warnings());
}
