//! Kafka's directories do not show the retention of its `server.properties`, so the adoption must be told.

use harness::program::ketcd;
use harness::{Broker, Weight, directory, skip};

use crate::clients::family::missing_kafka_or_python;

#[test]
fn adoption_needs_kafkas_file_or_the_word_that_its_retention_was_the_default() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let mut kafka = Broker::start_kafka(&[]);
    kafka.run(&["topic", "create", "ledger"]).ok();
    kafka.run_with(&["topic", "produce", "ledger"], "a\n").ok();
    kafka.stop();
    let place = directory();
    let [old, new] = [kafka.data().join("log"), place.path().join("new")].map(|it| it.display().to_string());
    let adopt = |options: &[&str]| ketcd(&[&["adopt", &old, "--data", &new], options].concat());

    for options in [&[][..], &["--yes"], &["--yes", "--part"], &["--yes", "--set", "log.retention.hours=999"]]
    {
        let (code, text) = adopt(options);
        assert!(code == 1 && text.contains("--kafka-config"), "{options:?}: {text}");
        assert!(text.contains("--kafka-default-retention"), "{text}");
    }
    let (code, text) = adopt(&["--yes", "--kafka-default-retention", "--set", "log.retention.hours=1"]);
    assert!(code == 1 && text.contains("set log.retention.ms=604800000"), "{text}");
    assert!(!place.path().join("new").exists(), "a refusal writes nothing");

    let (code, text) = adopt(&["--yes", "--kafka-default-retention"]);
    assert!(code == 0 && text.contains("ACL and login settings of server.properties: not checked"), "{text}");
    let adopted = Broker::dev(new.as_ref(), &[]).started();
    assert_eq!(adopted.run(&["topic", "consume", "ledger", "--from", "start", "-e"]).ok(), "a\n");
}
