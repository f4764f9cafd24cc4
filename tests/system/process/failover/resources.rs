//! The controller applies a folder of files.

use harness::program::ketcd;
use harness::{directory, eventually};

use super::brokers::Brokers;

fn orders(spec: &str) -> String {
    let user = "kind: KafkaUser\nmetadata: {name: alice}\nspec: {authentication: {type: scram-sha-512}}";
    format!("kind: KafkaTopic\nmetadata: {{name: orders}}\nspec: {{{spec}}}\n---\n{user}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_applied_when_they_change_and_not_by_a_new_controller() {
    let folder = directory();
    let write = |name: &str, text: &str| {
        std::fs::write(folder.path().join(".new"), text).unwrap();
        std::fs::rename(folder.path().join(".new"), folder.path().join(name)).unwrap();
    };
    write("alice.password", "hunter2");
    write("all.yaml", &orders("partitions: 1, replicas: 1, config: {retention.ms: 1111111}"));
    let Some(mut brokers) = Brokers::start(&[&format!("resources.path={}", folder.path().display())]).await
    else {
        return;
    };
    let bootstrap = [1, 2, 3].map(|id| brokers.bootstrap(id)).join(",");
    let run = |words: &str| ketcd(&words.split(' ').chain(["-b", &bootstrap]).collect::<Vec<_>>()).1;
    let lines =
        |brokers: &Brokers, part: &str| (1..=3).map(|id| brokers.node(id).lines_with(0, part)).sum::<usize>();
    eventually("the files are applied", async || lines(&brokers, "the files are applied") > 0).await;
    eventually("the user is listed", async || run("user list").contains("alice")).await;

    let changed = orders("partitions: 2, replicas: 2, config: {retention.ms: 1111111}");
    write("all.yaml", &changed);
    let has_two_replicas = async || {
        run("topic describe orders").contains("2 partitions  replication factor 2  0 under-replicated")
    };
    eventually("the change is applied", has_two_replicas).await;
    eventually("the change is noted", async || lines(&brokers, "the files are applied") > 1).await;
    assert_eq!(lines(&brokers, "changed credentials of user alice"), 2, "one for each hash, and not again");

    run("topic alter orders -c retention.ms=2222222");
    let cluster: serde_json::Value = serde_json::from_str(&run("cluster -o json")).unwrap();
    let controller = i32::try_from(cluster["controller"].as_i64().unwrap()).unwrap();
    brokers.at(controller).stop();
    brokers.at(controller).start();
    write("all.yaml", &orders("partitons: 3"));
    eventually("the error is a problem", async || run("cluster health").contains("did you mean partitions?"))
        .await;
    let has_metric = |id| {
        brokers.node(id).admin("/metrics").1.contains("ketcd_problems{kind=\"resources_not_applied\"} 1")
    };
    let is_reported = async || (1..=3).any(has_metric) && lines(&brokers, "resources_not_applied") > 0;
    eventually("a metric and a line report the problem", is_reported).await;
    write("all.yaml", &changed);
    eventually("the new controller has read the files", async || {
        !run("cluster health").contains("not applied")
    })
    .await;
    assert!(run("topic describe orders").contains("2222222"));

    write("alice.password", "hunter3");
    eventually("a new password is a change", async || {
        lines(&brokers, "changed credentials of user alice") == 4
    })
    .await;
    eventually("the topic is as in the file", async || run("topic describe orders").contains("1111111"))
        .await;
    assert_eq!(lines(&brokers, "hunter"), 0);
}
