//! What Compose files do with the image `kafka`. Their services share one [`Container`], each with an address
//! and a data directory of its own.

use harness::etcd::Release;
use harness::skip;

use super::container::Container;

const VARIABLES: &str = "SHELL=sh CLUSTER_ID=4L6g3nShT-eMCtK--X86sw \
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0 \
    KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 KETCD_ADMIN_LISTEN=127.0.0.1:0 KETCD_TIMEOUT=120s";

/// Functions of the shell. The first argument of each is the id of a node.
const FUNCTIONS: &str = r#"
for id in 1 2 3; do echo "127.0.0.1$id kafka$id" >>/etc/hosts; done
up() {
    KAFKA_NODE_ID=$1 KAFKA_PROCESS_ROLES=${2:-broker,controller} KAFKA_LOG_DIRS=/data$1 \
        KAFKA_LISTENERS=PLAINTEXT://kafka$1:9092,CONTROLLER://kafka$1:9093 /etc/kafka/docker/run &
    echo $! >"/tmp/$1"
}
pid() { cat "/tmp/$1"; }
etcd_of() { grep -l "^PPid:.$(pid "$1")$" /proc/[0-9]*/status | cut -d / -f 3; }
members_of() {
    bash -c "exec 3<>/dev/tcp/kafka$1/9393 && printf 'GET /members HTTP/1.0\r\n\r\n' >&3 && cat <&3"
}
stop() { kill $(pid "$1") && wait $(pid "$1"); }
crash() { kill -KILL $(pid "$1") $(etcd_of "$1"); wait $(pid "$1"); test $? = 137; }
healthy() { until ketcd cluster health -b "kafka$1" >/dev/null 2>&1; do sleep 0.5; done; }
"#;

const THREE_VOTERS: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka1:9093,2@kafka2:9093,3@kafka3:9093";
const ONE_VOTER: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka1:9093";

fn start(variables: &str) -> Option<Container> {
    Release::Debian.etcd().inspect_err(|why| skip(why)).ok()?;
    let mut services = Container::start(&format!("{VARIABLES} {variables}"), "")?;
    services.ok(FUNCTIONS);
    Some(services)
}

#[test]
fn three_voters_are_one_cluster_that_survives_the_loss_of_each_and_a_restart_of_all() {
    let Some(mut services) = start(THREE_VOTERS) else { return };
    let job =
        "kafka-topics.sh --bootstrap-server kafka1:9092 --create --topic orders --replication-factor 3 &";
    services.exec(job, "waiting for a broker");
    services.ok("job=$!; up 1; up 2; up 3; wait $job");

    for (lost, other) in [(1, 2), (2, 3), (3, 1)] {
        services.ok(&format!(
            "healthy {other} && crash {lost} && echo {lost} | ketcd topic produce orders --idempotent -b \
             kafka{other}"
        ));
        if lost != 2 {
            services.ok(&format!("rm -r /data{lost}"));
        }
        services.ok(&format!("up {lost}; cub kafka-ready -b kafka{lost}:9092 3 120 && healthy {lost}"));
    }

    services.ok("kill $(pid 1) $(pid 2) $(pid 3) && wait $(pid 1) && wait $(pid 2) && wait $(pid 3)");
    // A start with wrong settings is refused, and leaves nothing in the way.
    services.fails(
        &format!("(export {ONE_VOTER}; up 1; wait $(pid 1))"),
        78,
        "etcd has no cluster of this name",
    );
    services.ok("up 1; up 2; up 3; healthy 2");
    let consumer = "kafka-console-consumer --bootstrap-server kafka2:9092 --topic orders --from-beginning \
         --max-messages 3";
    services.ok(&format!(r#"test "$({consumer} | xargs)" = '1 2 3'"#));
}

#[test]
fn brokers_use_a_node_that_is_only_a_controller_and_that_ends_with_its_etcd() {
    let Some(mut services) = start(ONE_VOTER) else { return };
    services.ok("up 2 broker; up 3 broker; up 1 controller; cub kafka-ready 2 120 -b kafka3:9092");

    services.fails("kill -KILL $(etcd_of 1) && wait $(pid 1)", 1, "etcd has ended with signal 9");
}

#[test]
fn broker_refuses_a_new_cluster_that_has_the_id_of_its_own() {
    let Some(mut services) = start(ONE_VOTER) else { return };
    services.ok("up 1 controller; up 2 broker; healthy 2 && echo a | ketcd topic produce old -b kafka2");
    services.ok("stop 2 && crash 1 && rm -r /data1");

    // The revision of the new etcd passes the one that broker 2 has seen.
    services
        .ok("up 1 controller; up 3 broker; healthy 3 && for n in $(seq 30); do ketcd topic create new$n -b \
         kafka3 || exit; done");
    services.fails("up 2 broker; wait $(pid 2)", 78, "etcd lacks the change of revision");
    services.ok("ls /data2/old-0");
}

#[test]
fn voter_with_an_earlier_volume_refuses_the_cluster_that_the_others_have_founded() {
    let Some(mut services) = start(THREE_VOTERS) else { return };
    services.ok("up 1; up 2; up 3; cub kafka-ready -b kafka1:9092 3 120 && crash 1 && crash 2 && crash 3");

    services.ok("rm -r /data2 /data3; up 2; up 3; healthy 2");
    services.fails("up 1; wait $(pid 1)", 78, "belongs to an earlier cluster");
}

#[test]
fn cluster_whose_other_voters_have_lost_their_volumes_is_restored_from_the_last_one() {
    let Some(mut services) = start(THREE_VOTERS) else { return };
    services.ok(
        "up 1; up 2; up 3; cub kafka-ready -b kafka1:9092 3 120 && ketcd topic create orders -r 3 -b kafka1",
    );
    services
        .ok("echo kept | ketcd topic produce orders -b kafka1 && crash 2 && crash 3 && rm -r /data2 /data3");
    services.ok("stop 1");
    services.ok("up 1; until members_of 1 | grep kafka3:9093; do sleep 0.1; done");
    services.exec(
        "up 2; up 3",
        "restore the metadata as docs/compose.md#when-most-voters-have-lost-their-volumes says",
    );

    // The steps of docs/compose.md.
    services.ok("test ! -e /data2/etcd/member && crash 1 && cub kafka-ready -b kafka2:9092 2 120");
    services
        .ok("ketcd meta restore /data1 --replace --yes --etcd http://kafka2:9093 --cluster ketcd && rm -r \
         /data1/etcd");
    services.ok("up 1; cub kafka-ready -b kafka1:9092 3 120 && healthy 1");
    services.ok(r#"test "$(ketcd topic consume orders --from start -n 1 -b kafka2)" = kept"#);
}

#[test]
fn consumer_reads_a_partition_again_that_had_no_leader_for_a_while() {
    let Some(mut services) = start(ONE_VOTER) else { return };
    services.ok("up 1 controller; up 2 broker; up 3 broker; cub kafka-ready 2 120 -b kafka2:9092 && export \
         KETCD_BROKERS=kafka2");
    services.ok("ketcd topic create t -p 2 -r 1 && echo first | ketcd topic produce t");
    services.exec(r"ketcd topic consume t --from start -n 3 -f 'got %s\n' & consumer=$!", "got first");

    services.ok("stop 3 && up 3 broker && healthy 3 && healthy 2");
    services
        .ok("echo a | ketcd topic produce t -p 0 && echo b | ketcd topic produce t -p 1 && wait $consumer");
}

#[test]
fn console_tools_use_the_partitions_with_a_leader_and_the_others_when_they_get_one() {
    let Some(mut services) = start(&format!("{ONE_VOTER} KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1")) else {
        return;
    };
    services.ok("up 1 controller; up 2 broker; healthy 2 && export KETCD_BROKERS=kafka2");
    // This puts the group's coordinator on the broker that stays.
    services.ok("echo a | ketcd topic produce other && ketcd topic consume other -g g --from start -n 1");
    services.ok("up 3 broker; cub kafka-ready 2 120 -b kafka2:9092 && ketcd topic create t -p 2 -r 1");
    services.ok("echo old | ketcd topic produce t -p 0 && echo old | ketcd topic produce t -p 1");
    services.ok("stop 3");

    services.ok("echo new | kafka-console-producer --bootstrap-server kafka2:9092 --topic t");
    let consumer =
        "kafka-console-consumer --bootstrap-server kafka2:9092 --topic t --from-beginning --max-messages 3";
    services.ok(&format!("{consumer} >alone & alone=$!; {consumer} --group g >member & member=$!"));
    services.ok("until grep new alone && grep new member; do sleep 0.1; done");

    services.ok("up 3 broker; wait $alone && wait $member");
    services.ok(r#"test "$(cat alone member | xargs)" = 'old new old old new old'"#);
}

#[test]
fn consumer_goes_on_without_its_only_bootstrap_broker() {
    let Some(mut services) =
        start(&format!("{ONE_VOTER} KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=2 KAFKA_MIN_INSYNC_REPLICAS=1"))
    else {
        return;
    };
    services.ok("up 1 controller; up 2 broker; up 3 broker; cub kafka-ready 2 120 -b kafka2:9092 && export \
         KETCD_BROKERS=kafka2");
    services.ok("ketcd topic create t -p 2 -r 2 && echo first | ketcd topic produce t");
    services.exec(r"ketcd topic consume t -b kafka3 -g g --from start -f 'got %s\n' &", "got first");

    services.ok("healthy 2 && stop 3");
    for partition in 0..2 {
        services.exec(
            &format!("echo {partition} | ketcd topic produce t -p {partition}"),
            &format!("got {partition}"),
        );
    }
}

#[test]
fn volume_of_bitnami_has_the_settings_and_gets_the_records() {
    let Some(mut services) = start("") else { return };
    services.ok("mkdir /bitnami && mount -t tmpfs volume /bitnami && mkdir -p /bitnami/kafka/config");
    // This is also the default of the admin port.
    services.ok("echo listeners=PLAINTEXT://localhost:9192 >/bitnami/kafka/config/server.properties");

    services.ok("env -u KETCD_ADMIN_LISTEN KAFKA_LOG_DIR=/tmp/text /etc/kafka/docker/run &");
    services.ok("echo a | kafka-console-producer --bootstrap-server localhost:9192 --topic t && ls \
         /bitnami/kafka/data/t-0");
}

#[test]
fn broker_beside_a_single_voter_with_both_roles_says_what_it_lacks() {
    let Some(mut services) = start(ONE_VOTER) else { return };
    services.exec("up 1; up 2 broker", "deploy/compose.yaml");
    services.ok("stop 2");
}

#[test]
fn broker_whose_volume_has_an_embedded_store_keeps_it_and_warns_in_health() {
    let Some(mut services) = start(ONE_VOTER) else { return };
    services.ok("up 1; kafka-topics --bootstrap-server kafka1:9092 --create --topic kept && stop 1");

    services.ok(&format!(
        "export {THREE_VOTERS}; up 1; kafka-topics --bootstrap-server kafka1:9092 --describe --topic kept"
    ));
    services
        .ok("until ketcd cluster health -b kafka1 2>&1 | grep 'a cluster of its own'; do sleep 0.5; done");
}

#[test]
fn new_topic_gets_one_replica_as_in_kafka_unless_a_variable_or_a_file_asks_for_more() {
    let Some(mut services) = start(ONE_VOTER) else { return };
    services.ok("up 1 controller; up 2 broker; up 3 broker; cub kafka-ready 2 120 -b kafka2:9092");
    let gets = |topic: &str, replicas: u8| {
        let tool = format!("kafka-topics --bootstrap-server kafka2:9092 --topic {topic}");
        format!("healthy 2 && {tool} --create && {tool} --describe | grep 'ReplicationFactor: {replicas}'")
    };
    services.ok(&gets("default", 1));

    for (topic, setting) in [
        ("variable", "export KAFKA_DEFAULT_REPLICATION_FACTOR=2"),
        ("file", "unset KAFKA_DEFAULT_REPLICATION_FACTOR; export KETCD_CONFIG=/file"),
    ] {
        services.ok(&format!("stop 2 && stop 3 && echo default.replication.factor=2 >/file; {setting}"));
        services.ok("up 2 broker; up 3 broker; cub kafka-ready 2 120 -b kafka2:9092");
        services.ok(&gets(topic, 2));
    }
}

#[test]
fn server_starts_with_overrides_and_health_checks_need_no_advertised_address() {
    let Some(mut services) =
        start("KAFKA_NUM_PARTITIONS=2 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:1")
    else {
        return;
    };
    services
        .ok("echo listeners=PLAINTEXT://:9092 >file; echo log.dir /own >>file; kafka-server-start.sh file \
         --override num.partitions=5 --override=unknown.key=1 &");

    for check in [
        "kafka-topics -list --bootstrap-server=PLAINTEXT://localhost:9092 '||' exit 1",
        "KAFKA_BROKER_ID=ignored kafka-topics --bootstrap-server :9092 --create --topic t",
        "kafka-topics --bootstrap-server localhost:9092 --describe | grep 'PartitionCount: 5'",
        "kafka-cluster.sh cluster-id --bootstrap-server localhost:9092 | grep -x \"Cluster ID: $CLUSTER_ID\"",
        "kafka-broker-api-versions --bootstrap-server localhost:9092",
        "kafka-metadata-quorum.sh --bootstrap-server localhost:9092 describe --status | grep '^LeaderId: \
         *[0-9]'",
        "kafka-configs --bootstrap-server localhost:9092 --alter --entity-type users --entity-name a \
         --add-config 'SCRAM-SHA-256=[password=b]'",
        "ls /own/meta.properties",
        "kafka-topics --bootstrap-server localhost:9092 --describe --under-replicated-partitions 2>&1 | grep \
         'ketcd cluster health'",
    ] {
        services.ok(check);
    }
    services.fails("cub kafka-ready -b localhost:9092 2 0", 1, "Expected 2 brokers but found only 1");
}

#[test]
fn broker_and_tools_log_in_by_the_jaas_file_of_kafka_opts() {
    let variables = "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas KAFKA_SASL_ENABLED_MECHANISMS=PLAIN \
        KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN \
        KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://localhost:9092";
    let Some(mut services) = start(variables) else { return };
    services.ok(concat!(
        "echo 'KafkaServer { PlainLoginModule required username=app password=one ",
        r#"user_app = "one"; }; // the broker
        KafkaClient { PlainLoginModule required username=app password=one; };' >/jaas"#,
    ));
    services.ok(
        r"printf 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN' >client; /etc/kafka/docker/run &",
    );

    let list = "kafka-topics --list --bootstrap-server localhost:9092 --command-config client";
    services.ok(list);
    services.ok("sed -i s/password=one/password=two/ /jaas");
    services.fails(list, 1, "wrong user or password");
}

#[test]
fn broker_of_bitnami_starts_with_sasl_and_only_the_users_of_clients() {
    let variables = "KAFKA_CLIENT_USERS=a;b KAFKA_CLIENT_PASSWORDS=one;two \
        KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN \
        KAFKA_CFG_ADVERTISED_LISTENERS=SASL_PLAINTEXT://localhost:9092";
    let Some(mut services) = start(variables) else { return };
    services.exec("/etc/kafka/docker/run &", "Kafka Server started");
    services.ok(
        "ketcd topic list -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=b -X \
         sasl.password=two",
    );
}

#[test]
fn broker_of_bitnami_finds_its_mounted_certificates_and_asks_clients_for_theirs() {
    let variables = "KAFKA_CERTIFICATE_PASSWORD_FILE=/etc/kafka/secrets/store-password \
         KAFKA_CFG_ADVERTISED_LISTENERS=SSL://localhost:9092";
    let Some(mut services) = start(variables) else { return };
    services.ok("certs=/opt/bitnami/kafka/config/certs; mkdir -p $certs && cd /etc/kafka/secrets");
    services.ok("cp keytool.p12 $certs/kafka.keystore.jks && cp trust.jks $certs/kafka.truststore.jks");
    services.exec("/etc/kafka/docker/run &", "Kafka Server started");

    let list = "ketcd topic list -X security.protocol=SSL -X ssl.truststore.location=trust.jks";
    services
        .ok(&format!("{list} -X ssl.keystore.location=keytool.p12 -X ssl.keystore.password=store-secret"));
    services.fails(list, 1, "CertificateRequired");
}

#[test]
fn variable_with_dashes_reaches_the_broker_and_each_mechanism_gets_its_own_password() {
    let variables = "KAFKA_LISTENERS=PLAINTEXT://:9092,IN://:9094 \
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,IN:SASL_PLAINTEXT \
        KAFKA_INTER_BROKER_LISTENER_NAME=IN KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256,SCRAM-SHA-512 \
        KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512";
    let Some(mut services) = start(variables) else { return };
    services.ok(
        "env 'KAFKA_LISTENER_NAME_IN_SCRAM-SHA-512_SASL_JAAS_CONFIG=ScramLoginModule required username=a \
         password=two;' /etc/confluent/docker/run &",
    );

    services.ok("kafka-configs --bootstrap-server=:9092 --alter --user a --add-config \
         'SCRAM-SHA-256=[password=o,ne],SCRAM-SHA-512=[password=two]'");
    let login = "ketcd topic list -b localhost:9094 -X security.protocol=SASL_PLAINTEXT -X sasl.username=a";
    services.ok(&format!("{login} -X sasl.mechanism=SCRAM-SHA-256 -X sasl.password=o,ne"));
    services.ok(&format!("{login} -X sasl.mechanism=SCRAM-SHA-512 -X sasl.password=two"));
}

#[test]
fn broker_of_bitnami_without_listeners_advertises_its_host_name() {
    let Some(mut services) = start("KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181") else { return };
    services.exec("/etc/kafka/docker/run &", "Kafka Server started");
    services.ok("ketcd cluster brokers | grep container:9092");
}

#[test]
fn start_scripts_of_bitnami_start_the_broker() {
    let Some(mut services) = start("KAFKA_CFG_LISTENERS=PLAINTEXT://:9092") else { return };
    services.ok("cd /opt/bitnami/scripts/kafka && ./setup.sh");
    services.exec("./entrypoint.sh ./run.sh &", "Kafka Server started");
    services.ok("kafka-topics.sh --create --topic orders --bootstrap-server localhost:9092");
}

#[test]
fn errors_name_the_variables_of_bitnami_that_lack_a_password() {
    let Some(mut services) = start("KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092") else { return };
    for (variables, cause) in [
        ("", "no default password"),
        (
            "KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN",
            "no default password",
        ),
        (
            "KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=one",
            "KAFKA_CLIENT_PASSWORDS has 1 password for 2 users",
        ),
        ("KAFKA_INTER_BROKER_PASSWORD=o,ne", "KAFKA_INTER_BROKER_PASSWORD has 2 passwords for 1 user"),
    ] {
        services.fails(&format!("{variables} /etc/kafka/docker/run"), 78, cause);
    }

    services.ok("echo '# sasl.enabled.mechanisms=GSSAPI' >/tmp/server.properties");
    services.fails("/etc/kafka/docker/run --config /tmp/server.properties", 78, "no default password");
}

#[test]
fn voters_create_a_login_for_their_etcd_and_one_without_its_volume_joins_with_it() {
    let login = "KETCD_ETCD_USER=root KETCD_ETCD_PASSWORD=secret KETCD_ETCD_LOGIN_CREATE=true";
    let Some(mut services) = start(&format!("{THREE_VOTERS} {login}")) else { return };
    services.ok("up 1; up 2; up 3; cub kafka-ready -b kafka1:9092 3 120");
    services.ok("crash 3 && rm -r /data3 && up 3 && cub kafka-ready -b kafka3:9092 3 120");
}

#[test]
fn broker_with_logins_says_that_its_web_ui_also_needs_a_token() {
    let Some(mut services) = start("KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_CLIENT_PASSWORDS=one")
    else {
        return;
    };
    services.exec(
        "env -u KETCD_ADMIN_LISTEN /etc/kafka/docker/run >/tmp/log 2>&1 & tail -F /tmp/log &",
        "Kafka Server started",
    );
    services.ok("grep 'opens it, with a KETCD_ADMIN_TOKEN' /tmp/log");
}

#[test]
fn web_ui_is_closed_until_the_printed_variable_is_set() {
    let Some(mut services) = start("") else { return };
    let request = concat!(
        r#"bash -c "exec 3<>/dev/tcp/kafka1/9192 && printf 'GET / HTTP/1.0\r\n\r\n' >&3 && grep '200 "#,
        r#"OK' <&3""#,
    );
    services.exec("env -u KETCD_ADMIN_LISTEN /etc/kafka/docker/run &", "KETCD_ADMIN_LISTEN=:9192 opens it");
    services.fails(request, 1, "Connection refused");

    services.ok("kill $! && wait $!; KETCD_ADMIN_LISTEN=:9192 /etc/kafka/docker/run &");
    services.ok(&format!("cub kafka-ready -b localhost:9092 1 120 && {request}"));
}

#[test]
fn password_of_bitnami_follows_its_variable_also_beside_a_file() {
    let Some(mut services) = start("KAFKA_CLIENT_USERS=a") else { return };
    services.ok("echo listeners=SASL_PLAINTEXT://:9092 >file");
    for password in ["old", "new"] {
        services.ok(&format!("KAFKA_CLIENT_PASSWORDS={password} kafka-server-start file &"));
        services.ok(&format!(
            "printf 'security.protocol=SASL_PLAINTEXT\\nsasl.mechanism=PLAIN\\n\
             sasl.username=a\\nsasl.password={password}' >client"
        ));
        services
            .ok("kafka-topics --list --bootstrap-server :9092 --command-config client && kill $! && wait $!");
    }
}
