//! `ketcd dev` in the tests of an application.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use harness::process::{self, is_gone};
use harness::{Broker, directory, eventually_blocking, program};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use tempfile::TempDir;

const KINDS: [&str; 3] = ["", "--nodes 3", "--tls --sasl"];
const FIXTURE: &str = "ketcd dev --port 0 --ephemeral -o json --exit-with-stdin";

/// A machine with its own temporary directory, and with the variables of an application.
struct Laptop(TempDir);

impl Laptop {
    fn command(&self, line: &str) -> Command {
        let mut command = process::command("sh");
        command.args(["-c", &format!("exec {line}")]).current_dir(self.0.path()).env("TMPDIR", self.0.path());
        command.env("PATH", format!("{}:/usr/bin:/bin", program::path().parent().unwrap().display()));
        command.envs([
            ("KAFKA_NUM_PARTITIONS", "many"),
            ("KETCD_COMMAND_CONFIG", "production.properties"),
            ("KETCD_TIMEOUT", "120s"),
        ]);
        command
    }

    /// Returns the exit code, and both outputs.
    fn run(&self, line: &str) -> (i32, String) {
        let done = self.command(line).output().unwrap();
        (done.status.code().unwrap(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
    }

    fn start(&self, line: &str) -> Running {
        let mut child = self.command(line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Running { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    fn folders(&self) -> usize {
        std::fs::read_dir(self.0.path()).unwrap().count()
    }
}

struct Running {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Running {
    fn line(&mut self) -> String {
        (&mut self.output).lines().next().expect("the program has ended").unwrap()
    }

    fn ready(&mut self) -> Value {
        serde_json::from_str(&self.line()).unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Unlike `Child::wait`, this leaves the input open.
    fn exit_code(&mut self) -> Option<i32> {
        eventually_blocking("it ends", || self.child.try_wait().unwrap()).code()
    }
}

fn pids(ready: &Value) -> Vec<Pid> {
    let pid = |broker: &Value| Pid::from_raw(broker["pid"].as_i64().unwrap().try_into().unwrap()).unwrap();
    ready["brokers"].as_array().unwrap().iter().map(pid).collect()
}

#[test]
fn command_gets_the_brokers_and_its_own_variables_and_decides_the_exit_code() {
    let laptop = Laptop(directory());
    let script = "echo $KAFKA_NUM_PARTITIONS | ketcd topic produce t -p 2; ketcd topic consume t --from \
        start -n 1 -b $KAFKA_BOOTSTRAP_SERVERS; exit 7";
    for kind in KINDS {
        let (code, text) = laptop.run(&format!("ketcd dev {kind} --topic t:3 -- sh -c '{script}'"));
        assert!(code == 7 && text.starts_with("many\n"), "{kind}: {text}");
        assert_eq!(laptop.folders(), 0);
    }

    assert_eq!(laptop.command("ketcd dev -- sh -c 'kill -INT $$'").status().unwrap().signal(), Some(2));
    assert_eq!(laptop.run("env KETCD_DATA=kept ketcd dev --ephemeral -- test ! -e kept").0, 0);
    assert_eq!(laptop.run("ketcd dev -- no-such-program").0, 127);
    assert_eq!(laptop.run("ketcd dev -- sh -c 'kill -9 $$'").0, 137);
}

#[test]
fn command_keeps_the_limit_of_open_files_that_the_broker_raises() {
    let (_, text) = Laptop(directory()).run(r#"sh -c 'ulimit -Sn 256; ketcd dev -- sh -c "ulimit -Sn"'"#);
    assert!(text.starts_with("256\n"), "{text}");
}

#[test]
fn topic_that_cannot_be_created_fails_the_start() {
    let laptop = Laptop(directory());
    for kind in KINDS {
        let (code, text) = laptop.run(&format!("ketcd dev {kind} --topic t:1:4 -- touch has-run"));
        assert!(code == 1 && text.contains("--topic t cannot be created"), "{kind}: {text}");
        assert_eq!(laptop.folders(), 0);
    }
}

#[test]
fn mistyped_key_fails_the_start() {
    let laptop = Laptop(directory());
    for kind in KINDS {
        let (code, text) = laptop.run(&format!("ketcd dev {kind} --set num.partitons=2 -- true"));
        assert!(code == 78 && text.contains("num.partitions"), "{kind}: {text}");
    }
}

#[test]
fn temporary_directory_with_a_comma_is_refused() {
    let laptop = Laptop(directory());
    std::fs::create_dir(laptop.0.path().join("a,b")).unwrap();

    let (code, text) = laptop.run("env TMPDIR=$PWD/a,b ketcd dev -- true");
    assert!(code == 78 && text.contains("comma"), "{text}");
    assert_eq!(laptop.folders(), 1);
}

#[test]
fn signal_goes_to_the_command_which_can_still_use_the_broker() {
    let laptop = Laptop(directory());
    let mut running = laptop.start(concat!(
        r#"ketcd dev -- sh -c 'trap "ketcd topic create t && exit 5" TERM; echo; while sleep 0.1; do "#,
        r#":; done'"#,
    ));
    running.line();
    running.signal(Signal::TERM);
    assert_eq!(running.exit_code(), Some(5));
}

/// The command prints the name of each signal that it gets. `prefix` comes before it on the command line.
fn start_in_own_group(laptop: &Laptop, prefix: &str) -> Running {
    let script = "trap 'echo TERM' TERM; trap 'echo USR2; exit' USR2; echo; while :; do sleep 0.1; done";
    std::fs::write(laptop.0.path().join("command"), script).unwrap();

    let mut command = laptop.command(&format!("ketcd dev -- {prefix} sh command"));
    let mut child = command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut running = Running { output: BufReader::new(child.stdout.take().unwrap()), child };
    running.line();
    running
}

#[test]
fn signal_to_the_process_group_reaches_the_command_once() {
    let laptop = Laptop(directory());
    let mut running = start_in_own_group(&laptop, "");

    // ketcd is stopped until the command has handled the signal, because two signals that come together would
    // merge.
    running.signal(Signal::STOP);
    kill_process_group(Pid::from_child(&running.child), Signal::TERM).unwrap();
    assert_eq!(running.line(), "TERM");
    running.signal(Signal::CONT);

    running.signal(Signal::USR2);
    assert_eq!(running.line(), "USR2");
    assert_eq!(running.exit_code(), Some(0));
}

#[test]
fn signal_to_the_process_group_is_passed_on_to_a_command_that_has_left_the_group() {
    let laptop = Laptop(directory());
    let mut running = start_in_own_group(&laptop, "setsid");

    kill_process_group(Pid::from_child(&running.child), Signal::TERM).unwrap();
    assert_eq!(running.line(), "TERM");

    running.signal(Signal::USR2);
    assert_eq!(running.exit_code(), Some(0));
}

/// A debugger stops at Ctrl-C, and then reads its commands from the terminal.
#[test]
fn command_reads_from_the_terminal_after_ctrl_c() {
    let laptop = Laptop(directory());
    let script =
        "trap 'read answer; echo got $answer; exit 4' INT; echo started; while :; do sleep 0.1; done";
    std::fs::write(laptop.0.path().join("command"), script).unwrap();
    let mut terminal =
        laptop.start("script -qec 'stty -echo; exec ketcd dev --log-level error -- sh command' /dev/null");
    assert_eq!(terminal.line(), "started");

    terminal.child.stdin.as_ref().unwrap().write_all(b"\x03continue\n").unwrap();
    assert_eq!(terminal.line(), "got continue");
    assert_eq!(terminal.exit_code(), Some(4));
}

/// `setsid` takes the command off the terminal, so it gets only the signals that are passed on.
#[test]
fn ctrl_c_which_the_terminal_sends_to_both_is_not_passed_on() {
    let laptop = Laptop(directory());
    let script = "trap 'exit 2' INT; trap 'echo alive' USR1; echo started $PPID; while sleep 0.1; do :; done";
    std::fs::write(laptop.0.path().join("command"), script).unwrap();
    let mut terminal =
        laptop.start("script -qec 'exec ketcd dev --log-level error -- setsid sh command' /dev/null");
    let ketcd = Pid::from_raw(terminal.line().rsplit(' ').next().unwrap().parse().unwrap()).unwrap();

    terminal.child.stdin.as_ref().unwrap().write_all(b"\x03\n").unwrap();
    assert_eq!(terminal.line(), "^C");
    // Different signals have no order, so only the second answer comes after ketcd has handled Ctrl-C.
    for _ in 0..2 {
        kill_process(ketcd, Signal::USR1).unwrap();
        assert_eq!(terminal.line(), "alive");
    }

    // ketcd takes a signal that closely follows an equal one for the same signal.
    let ended = eventually_blocking("a SIGINT from a process is passed on", || {
        let _ = kill_process(ketcd, Signal::INT);
        terminal.child.try_wait().unwrap()
    });
    assert_eq!(ended.code(), Some(2));
}

#[test]
fn fixture_serves_until_its_input_closes_also_without_a_killed_node() {
    let laptop = Laptop(directory());
    for kind in KINDS {
        let mut running = laptop.start(&format!("{FIXTURE} {kind} --topic t"));
        let ready = running.ready();
        if let [_, _, third] = pids(&ready)[..] {
            kill_process(third, Signal::KILL).unwrap();
        }

        let mut produce = vec!["topic", "produce", "t", "-b", ready["bootstrap"].as_str().unwrap()];
        produce.extend(ready["java_config"].as_str().iter().flat_map(|file| ["--command-config", file]));
        program::run_with(&produce, "a\n").ok();

        assert!(running.child.wait().unwrap().success());
        assert!(pids(&ready).into_iter().all(is_gone));
        assert_eq!(laptop.folders(), 0);
    }
}

#[test]
fn admin_port_on_all_interfaces_has_a_url_that_a_browser_opens() {
    let laptop = Laptop(directory());
    let mut running = laptop.start(&format!("{FIXTURE} --set admin.listen=:0"));
    let ready = running.ready();
    assert!(ready["brokers"][0]["admin"].as_str().unwrap().starts_with("http://localhost:"), "{ready}");
    running.child.wait().unwrap();
}

#[test]
fn data_is_removed_at_sighup_and_by_the_next_start_after_sigkill() {
    let laptop = Laptop(directory());
    let mut killed = laptop.start(FIXTURE);
    killed.ready();
    let mut hung_up = laptop.start(&format!("env --default-signal=HUP {FIXTURE}"));
    hung_up.ready();
    killed.signal(Signal::KILL);
    killed.exit_code();
    assert_eq!(laptop.folders(), 2);

    assert_eq!(laptop.run("ketcd dev -- true").0, 0);
    assert_eq!(laptop.folders(), 1);
    hung_up.signal(Signal::HUP);
    assert_eq!((hung_up.exit_code(), laptop.folders()), (Some(0), 0));
}

#[test]
fn data_that_is_removed_under_a_running_broker_does_not_block_the_next_start() {
    let laptop = Laptop(directory());
    let dev = |options: &str| format!("ketcd dev --data data {options}");

    // `rm` fails if a broker creates a file in a folder that it has just emptied, so the scripts repeat it.
    for options in ["", "--tiered", "--nodes 3"] {
        let script = "echo hi | ketcd topic produce t && until rm -rf data; do :; done; ketcd topic create \
            late --timeout 2s; true";
        assert_eq!(laptop.run(&format!("{} -- sh -c '{script}'", dev(options))).0, 0);
        assert!(!laptop.0.path().join("data").exists(), "{options}: the folder is back");
    }

    // The first pass misses a file that the broker writes before it can see that the others are gone.
    let script = "echo hi | ketcd topic produce t && for pass in 1 2; do until rm -rf data/*; do :; done; \
        done; ketcd topic create late --timeout 2s; true";
    assert_eq!(laptop.run(&format!("{} -- sh -c '{script}'", dev(""))).0, 0);
    let (code, text) = laptop.run(&format!("{} -- ketcd topic list -o json", dev("")));
    assert!(code == 0 && text.starts_with("[]"), "{text}");
}

#[test]
fn ignored_sighup_stays_ignored_for_broker_and_command() {
    let (code, text) =
        Laptop(directory()).run("nohup ketcd dev -- sh -c 'kill -HUP $PPID $$; ketcd topic create t'");
    assert_eq!(code, 0, "{text}");
}

#[test]
fn names_that_differ_only_in_case_are_refused_where_folders_ignore_it() {
    let data = directory();
    let mut broker = Broker::dev(data.path(), &[]).started();
    broker.run(&["topic", "create", "orders", "Orders"]).ok();
    broker.stop();

    // Such a file system shows the lock under this name too.
    std::fs::write(data.path().join(".LOCK"), "").unwrap();
    broker.start();
    assert!(broker.run(&["topic", "create", "ORDERS"]).stderr.contains("ignores case"));

    assert!(broker.run(&["topic", "create", "events", "Events"]).stderr.contains("ignores case"));
    let topics = broker.run(&["topic", "list"]).stdout.to_lowercase();
    assert_eq!(topics.matches("events").count(), 1, "{topics}");
}
