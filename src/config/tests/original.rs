//! Loads what people bring from Apache Kafka, from other images and from Strimzi
//! (`tests/fixtures/config/original`). Converted files have the same effect.

use std::collections::BTreeMap;

use super::*;
use crate::sources::convert::to_toml;
use crate::sources::properties;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/config/original");

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{DIRECTORY}/{name}")).unwrap()
}

/// The names of all fixtures that end in `suffix`.
fn fixtures(suffix: &str) -> Vec<String> {
    let names =
        std::fs::read_dir(DIRECTORY).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(suffix)).collect();
    names.sort();
    assert!(names.len() >= 4, "{names:?}");
    names
}

/// A broker on its own, as `deploy/kafka/run` starts it.
fn one_broker() -> LoadOptions {
    let mut options = options(Mode::Broker);
    options.set = vec!["etcd.endpoints=embedded".into()];
    options
}

fn from_variables(name: &str) -> Config {
    let mut options = one_broker();
    let entries = properties::read(name, &fixture(name), &mut Vec::new());
    options.env = entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
    load(&options).unwrap_or_else(|errors| panic!("{name}: {errors}"))
}

#[test]
fn original_files_load_and_their_conversions_have_the_same_effect() {
    for name in fixtures(".properties").iter().filter(|name| !name.contains("controller")) {
        let text = fixture(name);
        let original =
            load_file(one_broker(), name, &text).unwrap_or_else(|errors| panic!("{name}: {errors}"));
        assert_eq!(original.warnings(), [], "{name}");
        assert!(!original.without_effect().is_empty(), "{name}");
        let (toml, problems) = to_toml(name, &text);
        assert_eq!(problems, [], "{name}");
        let converted =
            load_file(one_broker(), "ketcd.toml", &toml).unwrap_or_else(|errors| panic!("{name}: {errors}"));
        assert_eq!(converted.warnings(), [], "{name}");
        assert!(converted.without_effect().is_empty(), "{name}: {:?}", converted.without_effect());
        assert_eq!(converted.broker(), original.broker(), "{name}");
        let topics = |config: &Config| config.topic_config(&BTreeMap::new(), &Dynamic::default());
        assert_eq!(topics(&converted), topics(&original), "{name}");
        assert_eq!(converted.cleaner(&Dynamic::default()), original.cleaner(&Dynamic::default()), "{name}");
    }
}

#[test]
fn file_of_a_controller_is_refused_with_the_reason() {
    let text = fixture("kafka-4.3-controller.properties");
    let report = load_file(one_broker(), "controller.properties", &text).unwrap_err().to_string();
    assert!(report.contains("process.roles = \"controller\" does not include broker"), "{report}");
    let (_, problems) = to_toml("controller.properties", &text);
    assert!(problems[0].headline.contains("does not include broker"), "{problems:?}");
}

#[test]
fn variables_of_other_images_are_accepted_with_one_list_of_those_without_effect() {
    for name in fixtures(".env") {
        let config = from_variables(&name);
        assert_eq!(config.warnings(), [], "{name}");
        let ignored: Vec<String> = config.without_effect().into_values().flatten().collect();
        assert!(ignored.iter().any(|key| key == "process.roles"), "{name}: {ignored:?}");
        assert!(config.broker().listeners.iter().all(|listener| listener.name != "CONTROLLER"), "{name}");
    }
    let config = from_variables("cp-kafka.env");
    let ignored = config.without_effect();
    assert_eq!(
        ignored["it belongs to Confluent's server"],
        [
            "confluent.balancer.topic.replication.factor",
            "confluent.license.topic.replication.factor",
            "confluent.schema.registry.url"
        ]
    );
    assert_eq!(
        ignored["it configures the JVM or a script of Kafka's images"],
        ["KAFKA_HEAP_OPTS", "KAFKA_JMX_HOSTNAME", "KAFKA_JMX_PORT"]
    );
}

#[test]
fn users_of_bitnamis_image_can_log_in() {
    let config = from_variables("bitnami-kafka-sasl.env");
    let broker = config.broker();
    let users: Vec<&str> = broker.initial_users.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(users, ["ann", "ben", "broker"]);
    let login = broker.between_brokers.credentials.as_ref().unwrap();
    assert_eq!((login.mechanism.name(), login.user.as_str()), ("PLAIN", "broker"));
    let config = from_variables("bitnami-kafka-one-password.env");
    assert_eq!(config.broker().initial_users, [("user".to_owned(), "password".into())]);
}

#[test]
fn placeholders_can_have_the_names_of_other_providers() {
    let provider = "org.apache.kafka.common.config.provider";
    let text = format!(
        "broker.rack=${{strimzidir:/opt/kafka/init:rack.id}}\nconfig.providers=strimzidir,secrets\n\
         config.providers.strimzidir.class={provider}.DirectoryConfigProvider\n\
         config.providers.secrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n"
    );
    let (toml, _) = to_toml("server.properties", &text);
    for (name, text) in [("server.properties", &text), ("ketcd.toml", &toml)] {
        let mut options = one_broker();
        options.file = Some(name.into());
        options.read = files(&[(name, text), ("/opt/kafka/init/rack.id", "west\n")]);
        assert_eq!(load(&options).unwrap().broker().rack.as_deref(), Some("west"), "{name}");
    }
}

#[test]
fn conversion_keeps_keys_of_single_listeners_and_refused_keys() {
    let text = "listeners=IN://:9092,OUT://:9093\nlistener.security.protocol.map=IN:PLAINTEXT,OUT:SSL\n\
        inter.broker.listener.name=IN\nlistener.name.out.ssl.keystore.location=/certificates\nmy.own.key=1\n";
    let original = load_file(one_broker(), "server.properties", text).unwrap();
    let (toml, _) = to_toml("server.properties", text);
    let converted = load_file(one_broker(), "ketcd.toml", &toml).unwrap();
    assert_eq!(converted.broker(), original.broker());
    assert!(toml.contains("# not a key of Kafka or ketcd\n#\"my.own.key\" = \"1\""), "{toml}");
    let refused = "client.quota.callback.class=my.Handler\n";
    let (toml, _) = to_toml("server.properties", refused);
    let report = load_file(one_broker(), "ketcd.toml", &toml).unwrap_err().to_string();
    assert!(report.contains("client.quota.callback.class = \"my.Handler\" is refused"), "{report}");
}

#[test]
fn conversion_keeps_all_characters() {
    // Accents and emoji of several characters, as macOS and chats write them.
    let rack = "Zu\u{308}rich \u{1f468}\u{200d}\u{1f3a8} \"a\" \\ b";
    let text = format!("broker.rack={}\n", rack.replace('\\', "\\\\"));
    let (toml, _) = to_toml("server.properties", &text);
    for (name, text) in [("server.properties", &text), ("ketcd.toml", &toml)] {
        let config = load_file(one_broker(), name, text).unwrap();
        assert_eq!(config.broker().rack.as_deref(), Some(rack), "{name}: {text}");
    }
}
