//! Which cluster a command reaches with the file of `--command-config`.

use harness::{Broker, directory, program};

/// Runs a command whose variable and file name these brokers. Returns its exit code and standard error.
fn run(line: &str, of_variable: &str, of_file: &str) -> (i32, String) {
    let folder = directory();
    std::fs::write(folder.path().join("addresses"), format!("staging=PLAINTEXT://{of_file}")).unwrap();
    std::fs::write(
        folder.path().join("client"),
        "bootstrap.servers=${file:addresses:staging}\nother=${vault:a:b}",
    )
    .unwrap();
    std::fs::write(
        folder.path().join("orders.yaml"),
        "kind: KafkaTopic\nmetadata: {name: orders}\nspec: {config: {}}",
    )
    .unwrap();

    let mut command = program::command();
    command
        .current_dir(folder.path())
        .env("KETCD_BROKERS", of_variable)
        .args(line.split(' '))
        .args(["--command-config", "client"]);
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

/// They have the same id, as many that were set up from one example.
fn two_clusters() -> [Broker; 2] {
    [(); 2].map(|()| {
        let broker = Broker::start_ephemeral(&["--set", "cluster.id=4L6g3nShT-eMCtK--X86sw"]);
        broker.run(&["topic", "create", "orders"]).ok();
        broker
    })
}

fn have(brokers: &[Broker; 2], topic: &str) -> [bool; 2] {
    brokers.each_ref().map(|broker| broker.run(&["topic", "list"]).ok().contains(topic))
}

#[test]
fn option_comes_before_the_variable_and_that_before_the_file() {
    let brokers = two_clusters();
    let [first, second] = brokers.each_ref().map(Broker::bootstrap);

    run("topic create by-file", "", &second);
    assert_eq!(have(&brokers, "by-file"), [false, true]);

    run("topic create by-variable", &first, &second);
    assert_eq!(have(&brokers, "by-variable"), [true, false]);

    let (_, said) = run(&format!("topic delete orders --yes -b {second}"), &first, &first);
    assert_eq!(have(&brokers, "orders"), [true, false]);
    assert!(said.contains(&format!("cluster 4L6g3nShT-eMCtK--X86sw at {second}")), "{said}");
}

#[test]
fn commands_that_delete_refuse_if_the_variable_and_the_file_lead_to_different_clusters() {
    let brokers = two_clusters();
    let [first, second] = brokers.each_ref().map(Broker::bootstrap);

    for line in [
        "topic delete orders --yes",
        "group delete g --yes",
        "user delete u --yes",
        "config unset --topic orders retention.ms",
        "apply -f orders.yaml",
    ] {
        let (code, said) = run(line, &first, &second);
        assert!(code == 2 && said.contains("are different clusters"), "{line}: {said}");
    }
    assert_eq!(have(&brokers, "orders"), [true, true]);

    run("topic delete orders --yes", &first, &first.replace("127.0.0.1", "localhost"));
    assert_eq!(have(&brokers, "orders"), [false, true]);
}
