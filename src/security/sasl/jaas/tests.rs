//! `tests/system/clients/jaas.rs` compares generated entries and files with Java's parsers.

use super::*;
use crate::sasl::Mechanism;
use crate::sasl::scram::Hash;

#[test]
fn module_and_options_are_read_with_quotes_and_escapes() {
    let text = "org.apache.kafka.common.security.plain.PlainLoginModule required\n username=\"a b\"  \
         password=\"x\\\"=;y\" user_c='d';";
    let config = JaasConfig::parse(text).unwrap();

    assert_eq!(config.module, "PlainLoginModule");
    assert_eq!((config.get("username"), config.get("password")), (Some("a b"), Some("x\"=;y")));
    assert_eq!(config.plain_users(), BTreeMap::from([("c".to_owned(), "d".into())]));
    assert!(!format!("{config:?}").contains("x\\"), "{config:?}");
}

#[test]
fn spellings_of_an_entry_have_the_same_options() {
    let expected = JaasConfig::parse(r#"M required a="1" b="two";"#);
    for text in [
        r#"M required a = "1" b= "two" ;"#,
        r#"M required a="1"b="two";"#,
        "M required // c=\"3\"\n a='1' /* ; */ b=two; // the end",
        r#"M required \ a="1"\ b="two"\ ;"#,
        r#"M required a=\"1\" b=\"two\";"#,
        r#"M REQUIRED a="\61" b=two"#,
        r#"M required a="1"; b="two";;"#,
    ] {
        assert_eq!(JaasConfig::parse(text), expected, "{text}");
    }
}

#[test]
fn value_without_quotes_may_have_characters_that_java_refuses() {
    for value in ["a/b+c==", "/etc/ca.pem", "a;b", "a\\b", "https://a/b", ""] {
        for text in [format!("M required a={value};"), format!("M required a={value} b@c=d;")] {
            assert_eq!(JaasConfig::parse(&text).unwrap().get("a"), Some(value), "{text}");
        }
    }
}

#[test]
fn incomplete_entries_are_errors() {
    for text in [
        "",
        ";",
        "Module",
        "Module username=a",
        "Module required a",
        "Module required a=\"b",
        "A required; B required;",
    ] {
        assert!(JaasConfig::parse(text).is_err(), "{text}");
    }
}

fn file(text: &str) -> Result<JaasFile, String> {
    let options = "-Xmx1g -Dsecret=three -Djava.security.auth.login.config=\"/etc/jaas.conf\"";
    let location = JaasLocation::find(&[("KAFKA_OPTS".to_owned(), options.to_owned())].into()).unwrap();
    location.load(|_| Ok(text.to_owned())).map_err(|error| error.to_string())
}

#[test]
fn listener_gets_the_users_of_its_section_and_module() {
    let text = r#"
        KafkaServer {
            ScramLoginModule required username="broker" password="one" user_stranger="x";
            PlainLoginModule required user_ann="two";
        };
        out.KafkaServer { PlainLoginModule required user_ben="${secret}"; };
        Client { DigestLoginModule required user_zookeeper="x"; };"#;
    let file = file(text).unwrap();

    let users = |listener| file.of_listener(listener, Mechanism::Plain).unwrap().plain_users();
    assert_eq!(users("IN"), [("ann".to_owned(), "two".into())].into());
    assert_eq!(users("OUT"), [("ben".to_owned(), "three".into())].into());
    for mechanism in [Mechanism::Plain, Mechanism::Scram(Hash::Sha256)] {
        assert_eq!(file.of_listener("IN", mechanism).unwrap().get("password"), Some("one"));
    }
    assert_eq!(file.of_client(Mechanism::Plain), None);
}

#[test]
fn error_names_the_file_and_the_line() {
    let error = file("KafkaServer {\n M required a=\"b\"\n};").unwrap_err();
    assert!(error.starts_with("the JAAS file /etc/jaas.conf ") && error.ends_with("in line 3"), "{error}");
}
