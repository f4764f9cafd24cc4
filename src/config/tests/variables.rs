//! Tests that each variable has an effect or is reported, and what happens to settings that nothing uses.

use ketcd_security::tls::ClientAuth;

use super::{files, load_file, options};
use crate::problem::Severity;
use crate::*;

/// A broker with the listeners IN (PLAINTEXT) and OUT_SSL (SSL), and these variables.
fn with_variables(variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    let mut options = options(Mode::Broker);
    let common = [
        ("KAFKA_LISTENERS", "IN://:9092,OUT_SSL://:9093"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "IN:PLAINTEXT,OUT_SSL:SSL"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "IN"),
        ("KAFKA_SSL_KEYSTORE_LOCATION", "/tls"),
        ("KETCD_ETCD_ENDPOINTS", "embedded"),
    ];
    let all = common.iter().chain(variables);
    options.env = all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    load(&options)
}

/// The warnings as one text.
fn warnings(config: &Config) -> String {
    config.warnings().iter().map(|problem| format!("{problem}\n")).collect()
}

#[test]
fn listener_names_of_variables_are_read_as_in_kafkas_images() {
    for variable in [
        "KAFKA_LISTENER_NAME_OUT__SSL_SSL_CLIENT_AUTH",
        "KAFKA_CFG_LISTENER_NAME_OUT__SSL_SSL_CLIENT_AUTH",
        "KETCD_LISTENER_NAME_OUT_SSL_SSL_CLIENT_AUTH",
    ] {
        let config = with_variables(&[(variable, "required")]).unwrap();
        let tls = config.broker().listeners[1].security.tls.as_ref().unwrap();
        assert_eq!(tls.client_auth, ClientAuth::Required, "{variable}");
        assert_eq!(config.warnings(), [], "{variable}");
    }
    let login = "ScramLoginModule required username=\"broker\" password=\"x\";";
    let config = with_variables(&[
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "IN:SASL_PLAINTEXT,OUT_SSL:SSL"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512"),
        ("KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "SCRAM-SHA-512"),
        ("KAFKA_LISTENER_NAME_IN_SCRAM___SHA___512_SASL_JAAS_CONFIG", login),
    ]);
    assert_eq!(config.unwrap().broker().between_brokers.credentials.as_ref().unwrap().user, "broker");
}

#[test]
fn password_file_that_is_missing_is_a_warning_without_its_name() {
    let report = warnings(&with_variables(&[("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "hunter2")]).unwrap());
    assert!(report.contains("the file of KAFKA_SSL_TRUSTSTORE_CREDENTIALS cannot be read"), "{report}");
    assert!(!report.contains("hunter2"), "{report}");
}

#[test]
fn misspelt_security_setting_of_a_listener_is_an_error() {
    for (variable, nearest) in [
        ("KAFKA_LISTENER_NAME_OUT__SSL_SSL_CLIENT_AUHT", "ssl.client.auth"),
        ("KAFKA_LISTENER_NAME_IN_SLL_CLIENT_AUTH", "ssl.client.auth"),
        ("KETCD_LISTENER_NAME_IN_PLAIN_SASL_JAAS_CONFG", "sasl.jaas.config"),
    ] {
        let report = with_variables(&[(variable, "required")]).unwrap_err().to_string();
        assert!(report.contains(&format!("environment variable {variable}\n")), "{report}");
        assert!(report.contains(&format!("did you mean {nearest}?")), "{report}");
    }
}

#[test]
fn misspelt_key_of_security_is_an_error_where_the_right_one_would_have_an_effect() {
    for (variable, meant) in [
        ("KAFKA_SSL_CLIENT_AUHT", "KAFKA_SSL_CLIENT_AUTH"),
        ("KAFKA_CFG_AUTHORIZER_CLASSNAME", "KAFKA_AUTHORIZER_CLASS_NAME"),
        ("KAFKA_AUTHORIZER_CLASS", "KAFKA_AUTHORIZER_CLASS_NAME"),
        ("KAFKA_LISTENER_SECURITY_PROTCOL_MAP", "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"),
    ] {
        let report = with_variables(&[(variable, "required")]).unwrap_err().to_string();
        assert!(report.contains(&format!("error: {variable} is not a key")), "{report}");
        assert!(report.contains(&format!("did you mean {meant}?")), "{report}");
    }
    // No authorizer, no listener with SASL, a key without effect, and a setting of librdkafka.
    for variable in
        ["KAFKA_SUPER_USRES", "KAFKA_SASL_ENABLED_MECHANISM", "KAFKA_SSL_PROTOCOLS", "KAFKA_SSL_KEY_LOCATION"]
    {
        let report = warnings(&with_variables(&[(variable, "x")]).unwrap());
        assert!(report.contains(&format!("warning: {variable} is not a key")), "{report}");
    }
    let of_file = |listener: &str| {
        let text =
            format!("listeners={listener}://:9092\nssl.keystore.location=/tls\nssl.client.auht=required\n");
        load_file(options(Mode::Dev), "server.properties", &text)
    };
    let report = of_file("SSL").unwrap_err().to_string();
    assert!(report.contains("error: ssl.client.auht is not a key"), "{report}");
    assert!(of_file("PLAINTEXT").is_ok());
}

#[test]
fn white_space_after_a_password_in_a_file_is_not_part_of_it() {
    let mut options = options(Mode::Dev);
    options.read = files(&[("/run/password", "s3 cret \t\r\n")]);
    options.env = [("KETCD_ETCD_PASSWORD_FILE".to_owned(), "/run/password".to_owned())].into();
    for placeholder in ["${file:/run/password}", "${directory:/run:password}"] {
        let login = format!("sasl.jaas.config=Login required username=\"ann\" password=\"{placeholder}\";");
        options.set = vec!["etcd.user=ann".into(), "etcd.insecure=true".into(), login];
        let config = load(&options).unwrap();
        let text = |name| config.settings().text(name).unwrap();
        assert_eq!(text("etcd.password"), "s3 cret");
        assert_eq!(text("sasl.jaas.config"), "Login required username=\"ann\" password=\"s3 cret\";");
    }
}

#[test]
fn security_setting_that_nothing_uses_is_reported_by_name() {
    for (variable, value, key, reason) in [
        (
            "KAFKA_LISTENER_NAME_OUTSIDE_SSL_CLIENT_AUTH",
            "required",
            "listener.name.outside.ssl.client.auth",
            "listeners names only IN, OUT_SSL",
        ),
        (
            "KAFKA_LISTENER_NAME_IN_SSL_CLIENT_AUTH",
            "required",
            "listener.name.in.ssl.client.auth",
            "their listeners have neither the protocol SSL nor SASL_SSL",
        ),
        (
            "KAFKA_SASL_ENABLED_MECHANISMS",
            "PLAIN",
            "sasl.enabled.mechanisms",
            "their listeners have neither the protocol SASL_PLAINTEXT nor SASL_SSL",
        ),
        ("KETCD_SUPER_USERS", "User:admin", "super.users", "authorizer.class.name is not set"),
    ] {
        let report = warnings(&with_variables(&[(variable, value)]).unwrap());
        let expected = format!("warning: these keys have no effect: {reason}\n  {key} ({variable})\n");
        assert_eq!(report, expected);
    }
}

#[test]
fn refused_key_is_refused_for_a_single_listener_too() {
    let variable = ("KAFKA_LISTENER_NAME_IN_PRINCIPAL_BUILDER_CLASS", "my.Builder");
    let report = with_variables(&[variable]).unwrap_err().to_string();
    assert!(
        report.contains("listener.name.in.principal.builder.class = \"my.Builder\" is refused"),
        "{report}"
    );
}

#[test]
fn common_certificate_rule_does_not_apply_to_listeners_with_passwords() {
    let config = with_variables(&[
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "IN:PLAINTEXT,OUT_SSL:SASL_SSL"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("KAFKA_SSL_CLIENT_AUTH", "required"),
    ]);
    let report = warnings(&config.unwrap());
    assert!(report.contains("ssl.client.auth (KAFKA_SSL_CLIENT_AUTH)"), "{report}");
}

#[test]
fn other_variables_are_ignored_listed_or_named_in_a_warning() {
    let config = with_variables(&[
        ("KETCD_PORT", "tcp://10.0.0.1:9092"),
        ("KETCD_PORT_9092_TCP_PROTO", "tcp"),
        ("KETCD_SERVICE_HOST", "10.0.0.1"),
        ("KAFKA_LOG4J_APPENDERS", "x"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_LISTENER_NAME_IN_NUM_NETWORK_THREADS", "5"),
        ("KAFKA_LISTENER_NAME_OUT__SSL_SSL_KEYSTORE_TYPE", "PEM"),
        ("KAFKA_CREATE_TOPICS", "a:one"),
        ("KAFKA_BANNER", "a"),
        ("KAFKA_CLIENT_USERS", "ann"),
    ])
    .unwrap();
    let ignored: Vec<String> = config.without_effect().into_values().flatten().collect();
    for name in [
        "KAFKA_HEAP_OPTS",
        "KAFKA_LOG4J_APPENDERS",
        "listener.name.in.num.network.threads",
        "listener.name.out.ssl.ssl.keystore.type",
    ] {
        assert!(ignored.iter().any(|one| one == name), "{name} is not in {ignored:?}");
    }
    let report = warnings(&config);
    assert!(report.contains("KAFKA_BANNER is not a key of Kafka or ketcd"), "{report}");
    assert!(report.contains("create.topics has \"a:one\""), "{report}");
    assert!(report.contains("KAFKA_CLIENT_USERS has no effect without KAFKA_CLIENT_PASSWORDS"), "{report}");
    assert_eq!(config.warnings().len(), 3, "{report}");
}

#[test]
fn secrets_of_a_listener_are_read_from_files() {
    let mut options = options(Mode::Dev);
    options.env = [("KAFKA_LISTENER_NAME_IN_SASL_JAAS_CONFIG_FILE", "/run/login")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    let report = load(&options).unwrap_err().to_string();
    assert!(report.contains("the file must hold the value of listener.name.in.sasl.jaas.config"), "{report}");
}

#[test]
fn values_without_effect_in_earlier_versions_are_no_errors() {
    for line in [
        "log.roll.ms=-1",
        "max.connections.per.ip.overrides=10.0.0.7",
        "replica.selector.class=my.Selector",
        "ssl.principal.mapping.rules=CN",
    ] {
        let config = load_file(options(Mode::Dev), "server.properties", line).unwrap();
        assert_eq!(config.warnings().len(), 1, "{line}: {:?}", config.warnings());
        let topic = config.topic_config(&std::collections::BTreeMap::new(), &Dynamic::default());
        assert!(topic.segment_ms > 0, "{line}: {}", topic.segment_ms);
    }
}

#[test]
fn refused_settings_and_users_without_passwords_are_errors_only_where_they_have_an_effect() {
    let settings = "ssl.engine.factory.class=my.Factory\nsasl.server.callback.handler.class=my.Handler\n";
    let users = [("KAFKA_CLIENT_USERS", "ann,ben"), ("KAFKA_CLIENT_PASSWORDS", "one")];
    let of = |listeners: &str| {
        let mut options = options(Mode::Dev);
        options.env = users.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        load_file(options, "server.properties", &format!("{settings}{listeners}"))
    };
    let config = of("").unwrap();
    let report = warnings(&config);
    for name in ["ssl.engine.factory.class", "sasl.server.callback.handler.class"] {
        assert!(report.contains(&format!("  {name} (server.properties:")), "{report}");
    }
    assert!(report.contains("scram.initial.users has an entry that is not NAME=PASSWORD"), "{report}");
    assert_eq!(config.broker().initial_users, [("ann".to_owned(), "one".into())]);

    let errors = of("listeners=SASL_SSL://:9092\nssl.keystore.location=/tls\n").unwrap_err();
    let errors: Vec<String> = errors
        .problems
        .iter()
        .filter(|problem| problem.severity == Severity::Error)
        .map(|problem| problem.headline.clone())
        .collect();
    for headline in [
        "ssl.engine.factory.class = \"my.Factory\" is refused",
        "sasl.server.callback.handler.class = \"my.Handler\" is refused",
        "scram.initial.users has an entry that is not NAME=PASSWORD",
    ] {
        assert!(errors.iter().any(|error| error == headline), "{headline} is not in {errors:?}");
    }
}

fn plain_users(variables: &[(&str, &str)]) -> Vec<String> {
    let mut options = options(Mode::Dev);
    options.read =
        files(&[("/jaas", "KafkaServer { PlainLoginModule required username=a password=b user_ann=one; };")]);
    let common = [
        ("KAFKA_LISTENERS", "SASL_PLAINTEXT://:9092,\\\n  PLAINTEXT://:9093"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("KAFKA_OPTS", "-Djava.security.auth.login.config=/jaas"),
    ];
    options.env = common
        .iter()
        .chain(variables)
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();

    let config = load(&options).unwrap();
    let users = &config.broker().listeners[0].security.sasl.as_ref().unwrap().plain_users;
    users.iter().map(|(name, password)| format!("{name}={}", password.as_ref().unwrap().reveal())).collect()
}

#[test]
fn users_of_the_jaas_file_apply_unless_the_listener_has_its_own() {
    let entry = "PlainLoginModule required \\\n user_ben=\"tw\\\n  o\"\\\n user_cem=\"three\";\n";
    let own = "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG";

    assert_eq!(plain_users(&[]), ["ann=one"]);
    assert_eq!(plain_users(&[(own, entry)]), ["ben=two", "cem=three"]);
    assert_eq!(plain_users(&[("KAFKA_SASL_JAAS_CONFIG", entry)]), ["ann=one", "ben=two", "cem=three"]);
}
