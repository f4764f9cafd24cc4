//! `ketcd clients`, and the metrics that say who uses a broker and where the time goes.

use harness::Broker;
use serde_json::{Value, json};

use super::{Secured, assert_refused, json, run};

fn of_user<'a>(clients: &'a Value, user: &Value) -> &'a Value {
    let found = clients.as_array().unwrap().iter().find(|client| client["user"] == *user);
    found.unwrap_or_else(|| panic!("no client of {user} in {clients}"))
}

#[test]
fn client_that_has_left_is_listed_with_its_topics_and_denials() {
    let secured = Secured::start(&[]);
    secured.as_admin("topic create shop.in shop.out other").ok();
    secured.as_shop("topic produce shop.out").ok();
    secured.as_shop("topic consume shop.in --from start --idle-timeout 1s").ok();
    assert_refused(&secured.as_shop("topic produce other"), &["TOPIC_AUTHORIZATION_FAILED"]);

    let clients = secured.as_admin("clients --topic shop.out -o json").json();
    assert_eq!(clients.as_array().unwrap().len(), 1, "{clients}");
    let shop = of_user(&clients, &json!("shop"));
    assert_eq!((&shop["writes"], &shop["reads"]), (&json!(["shop.out"]), &json!(["shop.in"])));
    assert_eq!((&shop["client_id"], &shop["host"]), (&json!("ketcd-cli"), &json!("127.0.0.1")));
    assert!(shop["software"].as_str().unwrap().contains(env!("CARGO_PKG_VERSION")), "{shop}");
    for figure in ["denials", "requests_per_second", "bytes_in_per_second", "bytes_out_per_second"] {
        assert!(shop[figure].as_f64().unwrap() > 0.0, "{figure}: {shop}");
    }

    assert_eq!(secured.as_admin("clients --topic other -o json").json(), json!([]));
    assert_eq!(secured.as_admin("clients --sort denials -o json").json()[0]["user"], "shop");
    assert_refused(&secured.as_admin("clients --broker 77"), &["broker 77 is not running"]);
}

#[test]
fn user_without_rights_on_the_cluster_sees_only_its_own_clients() {
    let secured = Secured::start(&[]);
    let own = secured.as_shop("clients -o json");
    assert!(own.stderr.contains("only your own clients"), "{own:?}");
    let own = own.json();
    assert_eq!((own.as_array().unwrap().len(), &own[0]["user"]), (1, &json!("shop")), "{own}");
    assert_eq!(secured.as_shop("clients --user admin -o json").json(), json!([]));
}

#[test]
fn failed_login_has_a_name_only_if_that_user_exists() {
    let secured = Secured::start(&[]);
    for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
        for user in ["shop", "my-typed-password"] {
            let failed = secured.run_with(&secured.login(mechanism, user, "wrong"), "topic list", "");
            assert_refused(&failed, &["wrong user or password"]);
        }
    }

    let clients = secured.as_admin("clients -o json").json();
    assert!(!clients.to_string().contains("my-typed-password"), "{clients}");
    for user in [json!("shop"), Value::Null] {
        assert!(of_user(&clients, &user)["failed_logins"].as_u64().unwrap() >= 2, "{user}: {clients}");
    }
}

#[test]
fn metrics_name_users_only_with_the_metrics_token_if_clients_log_in() {
    const OF_ADMIN: &str = "ketcd_user_received_bytes_total{user=\"admin\"}";
    let (status, open) = Secured::start(&[]).broker.admin("/metrics");
    assert!(status == 200 && !open.contains("ketcd_user_"), "{open}");

    let with_token =
        Secured::start(&["admin.metrics.token=token-of-prometheus", "admin.token=token-of-the-admin"]);
    let (status, for_admin) = with_token.broker.admin_with_token("/metrics", "token-of-the-admin");
    assert!(status == 200 && !for_admin.contains("ketcd_user_"), "{for_admin}");
    assert!(with_token.broker.admin_with_token("/metrics", "token-of-prometheus").1.contains(OF_ADMIN));
}

#[test]
fn time_under_a_quota_is_counted_for_the_client_its_user_and_produce() {
    let broker = Broker::start_ephemeral(&["--topic", "t"]);
    run(&broker, "quota set --client-id ketcd-cli producer_byte_rate=10000").ok();
    let records = format!("{}\n", "x".repeat(1_000)).repeat(112);
    broker.run_with(&["topic", "produce", "t"], &records).ok();

    let waited = json(&broker, "clients --topic t")[0]["throttled_seconds"].as_f64().unwrap();
    assert!(waited > 0.0);
    assert!(broker.metric("ketcd_user_throttled_seconds_total{user=\"ANONYMOUS\"}") >= waited);
    let seconds =
        |phase| broker.metric(&format!("ketcd_server_produce_phase_seconds_sum{{phase=\"{phase}\"}}"));
    assert!(seconds("throttle") > 0.0 && seconds("append") > 0.0 && seconds("followers") == 0.0);
}

#[test]
fn group_shows_why_it_has_rebalanced_and_how_long_its_records_wait() {
    let broker = Broker::start_ephemeral(&["--topic", "t"]);
    broker.run_with(&["topic", "produce", "t"], "a\nb\n").ok();
    run(&broker, "topic consume t --group g --from start -n 1").ok();

    let rebalances = json(&broker, "group describe g")[0]["rebalances"].clone();
    let reasons: Vec<_> = rebalances.as_array().unwrap().iter().map(|it| it["reason"].clone()).collect();
    assert_eq!(reasons, ["a member joins", "a member leaves"]);
    assert_eq!(broker.metric("ketcd_group_rebalances_total{group=\"g\"}").to_string(), "2");

    let waited = || broker.metric("ketcd_group_lag_seconds{group=\"g\"}");
    assert!(waited() < waited());
    run(&broker, "topic consume t --group g -e").ok();
    assert_eq!(waited().to_string(), "0");
}

#[test]
fn list_of_topics_shows_the_newest_timestamp() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create empty old -p 2 -c retention.ms=-1").ok();
    let lines = r#"{"timestamp": 86400000, "partition": 0, "value": "newer"}
                   {"timestamp": 1000, "partition": 1, "value": "older"}"#;
    broker.run_with(&["topic", "produce", "old", "-i", "json", "--keep-partitions"], lines).ok();

    let topics = json(&broker, "topic list --last-written");
    assert_eq!(
        [&topics[0]["last_written"], &topics[1]["last_written"]],
        [&Value::Null, &json!("1970-01-02T00:00:00Z")]
    );
}
