//! What commands tell a user who lacks a permission.

use harness::Broker;
use harness::program::CommandOutput;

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

/// Starts a broker whose clients may do everything, and runs `acl add` with each of these options.
fn broker_with_acls(added: &[&str]) -> Broker {
    let broker = Broker::start_ephemeral(&["--set", AUTHORIZER, "--set", "super.users=User:ANONYMOUS"]);
    for options in added {
        acl(&broker, &format!("add {options}")).ok();
    }
    broker
}

fn acl(broker: &Broker, words: &str) -> CommandOutput {
    broker.run(&["acl"].into_iter().chain(words.split(' ')).collect::<Vec<_>>())
}

#[test]
fn acl_delete_with_the_options_of_an_acl_add_undoes_only_that_one() {
    let added = [
        "--user ads --topic orders --operation read",
        "--user ads --topic orders --operation read --deny",
        "--user ads --topic orders --operation read --prefixed",
        "--user ads --topic orders --operation read --host 10.0.0.1",
        "--user ads --topic orders --operation write",
        "--user ads --topic orders --operation all",
        "--user ads --topic * --operation read",
        "--user ads --group orders --operation read",
        "--user * --topic orders --operation read",
    ];
    let broker = broker_with_acls(&added);
    let listed = || acl(&broker, "list -o plain").ok();
    let all = listed();
    for options in added {
        assert_eq!(acl(&broker, &format!("delete {options} --yes")).ok(), "deleted 1 ACL\n", "{options}");
        acl(&broker, &format!("add {options}")).ok();
        assert_eq!(listed(), all, "{options}");
    }

    let revoked = acl(&broker, "delete --user ads --topic orders --operation write --yes");
    assert!(
        revoked.stderr.contains("stay, and also cover") && revoked.stderr.contains(" all "),
        "{revoked:?}"
    );
}

#[test]
fn acl_delete_lists_the_acls_before_it_asks_and_spares_those_with_other_names() {
    let broker = broker_with_acls(&[
        "--user ads --topic orders --operation read",
        "--user ads --topic orders --operation write --deny",
        "--user ads --topic ord --operation alter --prefixed",
    ]);
    let unasked = acl(&broker, "delete --user ads --topic orders");
    assert!(unasked.code == 2 && unasked.stderr.contains("would delete 2 ACLs of ads"), "{unasked:?}");
    assert!(unasked.stderr.contains("User:ads   deny        write"), "{unasked:?}");

    assert_eq!(acl(&broker, "delete --user ads --deny --yes").ok(), "deleted 1 ACL\n");
    assert_eq!(acl(&broker, "delete --user ads --topic orders --yes").ok(), "deleted 1 ACL\n");
    assert!(acl(&broker, "list").ok().contains("prefixed"));
}

#[test]
fn user_can_delete_its_own_acls_including_the_one_that_permits_that() {
    let broker =
        Broker::start_ephemeral(&["--set", AUTHORIZER, "--set", "allow.everyone.if.no.acl.found=true"]);
    acl(&broker, "add --user ANONYMOUS --cluster --operation alter,describe,idempotent-write").ok();
    acl(&broker, "add --user other --cluster --operation describe").ok();
    assert_eq!(acl(&broker, "delete --user ANONYMOUS --yes").ok(), "deleted 3 ACLs\n");
}

#[test]
fn acl_list_of_a_topic_has_the_prefixes_and_wildcards_that_apply_to_it() {
    let broker = broker_with_acls(&[
        "--user named --topic orders --operation read",
        "--user prefix --topic ord --prefixed --operation read",
        "--user wildcard --topic * --operation read",
        "--user longer --topic orders-eu --prefixed --operation read",
        "--user shorter --topic ord --operation read",
        "--user group --group * --operation read",
    ]);
    let listed = acl(&broker, "list --topic orders -o plain").ok();
    let mut users: Vec<&str> = listed.lines().filter_map(|line| line.split('\t').next()).collect();
    users.sort_unstable();
    assert_eq!(users, ["User:named", "User:prefix", "User:wildcard"]);
}
