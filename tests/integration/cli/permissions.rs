//! What commands tell a user who lacks a permission.

use harness::Broker;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

#[test]
fn commands_name_the_missing_permission() {
    let broker = Broker::start_ephemeral(&["--set", AUTHORIZER]);
    let health = broker.run(&["cluster", "health"]).ok();
    assert!(health.contains("warning: broker 0: not checked for problems"), "{health}");
    for (command, hint) in [
        (&["topic", "create", "t"][..], "ketcd acl list"),
        (&["group", "describe", "g"], "ketcd acl list"),
        (&["doctor"], "ketcd acl list"),
        (&["topic", "strays"], "DescribeConfigs permission"),
    ] {
        let ended = broker.run(command);
        assert!(ended.code == 1 && ended.stderr.contains(hint), "{command:?}: {ended:?}");
        assert!(!ended.stderr.contains("default.replication.factor"), "{command:?}: {ended:?}");
    }
}

#[test]
fn operations_are_accepted_in_the_spellings_of_kafka() {
    let open = "allow.everyone.if.no.acl.found=true";
    let broker = Broker::start_ephemeral(&["--set", AUTHORIZER, "--set", open]);
    let operations = "DescribeConfigs,ALTER_CONFIGS,read";
    broker.run(&["acl", "add", "--user", "alice", "--topic", "t", "--operation", operations]).ok();
    assert_eq!(broker.run(&["acl", "delete", "--user", "alice", "--yes"]).ok(), "deleted 3 ACLs\n");
}

#[test]
fn acl_for_a_subnet_applies_and_is_deleted_alone_and_a_malformed_one_is_refused() {
    let open = "allow.everyone.if.no.acl.found=true";
    let broker = Broker::start_ephemeral(&["--set", AUTHORIZER, "--set", open, "--topic", "t"]);
    let run = |command: &str| broker.run(&command.split(' ').collect::<Vec<_>>());
    let add = "acl add --user ANONYMOUS --topic t --operation all";

    run(add).ok();
    assert!(run(&format!("{add} --deny --host 127.0.0.0/33")).stderr.contains("is not a subnet"));
    run(&format!("{add} --deny --host 127.0.0.0/8")).ok();
    assert_eq!(run("topic describe t").code, 1);

    assert_eq!(run("acl delete --user ANONYMOUS --host 127.0.0.0/8 --yes").ok(), "deleted 1 ACL\n");
    run("topic describe t").ok();
}
