//! Both versions of the transaction protocol: with `transaction.version=2`, the epoch of a producer changes
//! with each transaction (KIP-890).

use harness::{Broker, skip};

use super::scenarios::{all_or_nothing, offsets_commit};
use crate::clients::family::Family::Java;
use crate::clients::fixture::Clients;
use crate::clients::kafka_tools::Tools;
use crate::clients::kafka_tools_replicas::until;

#[test]
fn transactions_work_after_downgrade_and_upgrade_of_transaction_version() {
    if let Some(why) = Java.missing() {
        return skip(&why);
    }
    // Other tests must not see the change.
    let broker = Broker::start_dev(&[]);
    let clients = Clients::of(&broker);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let run =
        |tool: &str, arguments: &[&str]| tools.run(tool, &[&["--bootstrap-server", "@"], arguments].concat());
    let level = || {
        let described = run("FeatureCommand", &["describe"]);
        let line = described.lines().find(|line| line.contains("transaction.version")).expect("the feature");
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let first = level();
    assert!(first.contains("FinalizedVersionLevel: 2"), "{first}");
    // The scenario ends four transactions with one producer.
    for (change, version, epoch) in [("downgrade", "1", "0"), ("upgrade", "2", "4")] {
        run("FeatureCommand", &[change, "--feature", &format!("transaction.version={version}")]);
        until(&[&format!("FinalizedVersionLevel: {version}")], level);
        let name = format!("version-{version}");
        all_or_nothing(&clients, Java, &name);
        until(&[&format!(" {epoch} CompleteCommit")], || {
            let described = run("TransactionsCommand", &["describe", "--transactional-id", &name]);
            described.split_whitespace().collect::<Vec<_>>().join(" ")
        });
        offsets_commit(&clients, Java, &format!("offsets-{version}"));
    }
}
