//! Text of clients and files is printed only with escapes.

use harness::client::{connect, text};
use harness::program::run;
use harness::{Broker, block_on, eventually_blocking};
use ketcd::client::messages::join_group_request::JoinGroupRequestProtocol;
use ketcd::client::messages::{GroupId, JoinGroupRequest};

use crate::broker::fixture::{LONG_MS, groups_are_served};

const CONTROL_CHARACTERS: &str = "x\u{1b}[31m\u{9b}\u{202e}\nFORGED";

#[track_caller]
fn assert_escaped(printed: &str) {
    assert!(printed.contains("FORGED"), "{printed:?}");
    assert!(
        !printed.contains(['\u{1b}', '\u{9b}', '\u{202e}']) && !printed.contains("\nFORGED"),
        "{printed:?}"
    );
}

#[test]
fn names_that_a_client_chose_are_escaped_in_text_errors_and_json() {
    let broker = Broker::start_ephemeral(&["--set", "group.initial.rebalance.delay.ms=0"]);
    block_on(async {
        groups_are_served(&broker.bootstrap()).await;
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(text(CONTROL_CHARACTERS)))
            .with_session_timeout_ms(LONG_MS)
            .with_rebalance_timeout_ms(LONG_MS)
            .with_protocol_type(text(CONTROL_CHARACTERS))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text(CONTROL_CHARACTERS))]);
        assert_eq!(connect(&broker.bootstrap()).await.call_at(&request, 3).await.unwrap().error_code, 0);
    });
    assert_escaped(&broker.run(&["group", "list"]).ok());
    assert_escaped(&broker.run(&["group", "describe", CONTROL_CHARACTERS]).ok());
    assert_escaped(&broker.run(&["group", "delete", CONTROL_CHARACTERS, "--yes"]).stderr);
    let json = broker.run(&["group", "describe", CONTROL_CHARACTERS, "-o", "json"]).ok();
    assert_escaped(&json);
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json).unwrap()[0]["protocol_type"],
        CONTROL_CHARACTERS
    );
}

#[test]
fn text_of_files_is_escaped_in_errors_and_health() {
    let folder = harness::directory();
    let resources = folder.path().join("resources");
    std::fs::create_dir(&resources).unwrap();
    std::fs::write(resources.join(format!("{CONTROL_CHARACTERS}.yaml")), "kind: [").unwrap();
    let broker = Broker::start_ephemeral(&["--set", &format!("resources.path={}", resources.display())]);
    assert_escaped(&eventually_blocking("health names the file", || {
        let printed = broker.run(&["cluster", "health"]).stdout;
        if printed.contains("FORGED") { Ok(printed) } else { Err(printed) }
    }));
    let properties = folder.path().join(format!("{CONTROL_CHARACTERS}.properties"));
    std::fs::write(&properties, "num.partitions=x\\u001b\\nFORGED\n").unwrap();
    assert_escaped(&run(&["config", "check", properties.to_str().unwrap()]).stderr);
}

#[test]
fn arguments_are_escaped_in_usage_errors() {
    assert_escaped(&run(&["topic", CONTROL_CHARACTERS]).stderr);
    assert_escaped(&run(&["topic", "list", &format!("--output={CONTROL_CHARACTERS}")]).stderr);
}
