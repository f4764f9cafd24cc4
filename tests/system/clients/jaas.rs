//! Whatever Java accepts as JAAS has the same options for ketcd, on generated entries and files.

use std::path::Path;

use harness::{Java, directory, skip};
use harness::{Random, seed};
use ketcd::security::sasl::Mechanism;
use ketcd::security::sasl::jaas::{JaasConfig, JaasLocation};
use serde_json::{Value, json};

use crate::clients::agent::Agent;

const CASES: usize = 2_000;
const GAPS: &[&str] =
    &[" ", " ", "  ", "\t", "\n", "\r\n", " // a=\"b\";\n", " /* ; \" */ ", "/**/", " / one slash\n"];
const WORDS: &[&str] = &["username", "password", "user_a-b", "a.b", "$x", "x1", "zürich", "密码"];
const IN_QUOTES: &[&str] = &[
    "a", "7", " ", "=", ";", "}", "//", "/*", "#", "é", "'", r"\'", r#"\""#, r"\\", r"\n", r"\101", r"\47",
    r"\y", "\\\n",
];

fn text(random: &mut Random) -> String {
    if random.chance(40) {
        return random.pick(WORDS).to_owned();
    }
    let quote = if random.chance(90) { '"' } else { '\'' };
    let inside: String = (0..random.below(5)).map(|_| random.pick(IN_QUOTES)).collect();
    format!("{quote}{inside}{quote}")
}

fn optional_gap(random: &mut Random) -> &'static str {
    if random.chance(50) { "" } else { random.pick(GAPS) }
}

fn entry(random: &mut Random) -> String {
    let flag = random.pick(&["required", "REQUIRED", "optional", "Sufficient"]);
    let mut entry =
        [optional_gap(random), "a.PlainLoginModule", random.pick(GAPS), flag, random.pick(GAPS)].concat();
    for _ in 0..random.below(4) {
        entry += &[
            random.pick(WORDS),
            optional_gap(random),
            "=",
            optional_gap(random),
            &text(random),
            optional_gap(random),
        ]
        .concat();
    }
    entry + ";" + optional_gap(random)
}

fn options(config: &JaasConfig) -> Value {
    config.options.iter().map(|(name, value)| (name.clone(), json!(value.reveal()))).collect()
}

fn options_in_file(path: &Path) -> Option<Value> {
    let variables =
        [("KAFKA_OPTS".to_owned(), format!("-Djava.security.auth.login.config={}", path.display()))];
    let file = JaasLocation::find(&variables.into())?.load(|path| std::fs::read_to_string(path)).ok()?;
    Some(options(&file.of_client(Mechanism::Plain)?))
}

#[test]
fn entries_and_files_that_java_accepts_have_its_options() {
    if let Some(why) = Java::Kafka.missing() {
        return skip(&why);
    }
    let mut java = Agent::start("JAAS", &mut Java::Kafka.command(&["-Dlog4j2.level=OFF", "Jaas"]));
    let mut random = Random::new(seed());
    let folder = directory();
    let path = folder.path().join("jaas.conf");

    let mut accepted = 0;
    for _ in 0..CASES {
        let entry = entry(&mut random);
        let gap = optional_gap(&mut random);
        std::fs::write(
            &path,
            format!("{gap}Client {{ M required; }};{gap}KafkaClient{gap}{{{entry}}}{gap};{gap}"),
        )
        .unwrap();

        for (command, own) in [
            (json!({"entry": entry}), JaasConfig::parse(&entry).ok().as_ref().map(options)),
            (json!({"file": path}), options_in_file(&path)),
        ] {
            let of_java = java.ask(&command).expect("an answer");
            if !of_java.is_null() {
                assert_eq!(own, Some(of_java), "{command}: {entry:?}");
                accepted += 1;
            }
        }
    }
    assert!(accepted > CASES, "Java has accepted only {accepted}");
}
