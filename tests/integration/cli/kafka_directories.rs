//! The directories of Apache Kafka, and the old ones of an adoption, are never changed by accident.

use std::fs;
use std::path::Path;

use harness::disk::checksums;
use harness::program::ketcd;
use harness::{Broker, directory};

const KRAFT: &str = "#\n#Mon Jan 01 00:00:00 UTC 2024\nversion=1\nnode.id=1\ncluster.id=c\n\
     directory.id=5L6g3nShT-eMCtK--X86sw\n";
const ZOOKEEPER: &str = "version=0\nbroker.id=1\ncluster.id=c\n";

fn add_log(data: &Path, name: &str) {
    fs::create_dir(data.join(name)).unwrap();
    fs::write(data.join(name).join("00000000000000000000.log"), "records").unwrap();
}

#[test]
fn directory_of_kafka_is_refused_before_any_write() {
    for (meta, option) in [(KRAFT, "\n"), (ZOOKEEPER, " --zookeeper")] {
        let data = directory();
        fs::write(data.path().join("meta.properties"), meta).unwrap();
        add_log(data.path(), "t-0");
        let path = data.path().display();

        let adopt = &*format!("ketcd adopt {path} --data NEW{option}");
        for (command, advice) in [
            (format!("dev --port 0 --tls --tiered --data {path}"), adopt),
            (format!("dev --port 0 --nodes 3 --data {path}"), adopt),
            (format!("dev --port 0 --set log.dirs={path}"), adopt),
            (format!("broker --set etcd.endpoints=embedded --set log.dirs={path}/new,{path}"), adopt),
            (format!("broker --kafka-image --set log.dir={path}"), "KETCD_ADOPT=true"),
        ] {
            let (code, text) = ketcd(&command.split(' ').collect::<Vec<_>>());
            assert!(code == 78 && text.contains(advice), "{command}: {text}");
            assert_eq!(fs::read_dir(data.path()).unwrap().count(), 2, "{command}");
        }
    }
}

#[test]
fn directory_of_kafka_is_refused_as_the_new_directory_without_advice_to_remove_it() {
    let data = directory();
    fs::write(data.path().join("meta.properties"), KRAFT).unwrap();
    add_log(data.path(), "t-0");

    let path = data.path().to_str().unwrap();
    let (code, text) = ketcd(&["adopt", path, "--data", path, "--wait", "--kafka-config", "unread"]);
    assert!(code == 1 && text.contains("is a log directory of Kafka") && !text.contains("remove"), "{text}");
}

#[test]
fn metadata_of_kafka_is_no_stray_in_a_directory_that_ketcd_has_used() {
    let data = directory();
    let mut broker = Broker::dev(data.path(), &[]).started();
    broker.stop();
    add_log(data.path(), "__cluster_metadata-0");
    add_log(data.path(), "unknown-0");

    broker.start();
    let strays = harness::eventually_blocking("strays are listed", || {
        Some(broker.run(&["topic", "strays", "-o", "json"]).ok()).filter(|text| text.contains("unknown"))
    });
    assert!(!strays.contains("__cluster_metadata"), "{strays}");
    assert!(data.path().join("__cluster_metadata-0").is_dir());
}

#[test]
fn old_logs_are_removed_only_if_the_new_directory_has_all_and_was_served() {
    let old = directory();
    let mut before = Broker::dev(old.path(), &[]).started();
    before.run(&["topic", "create", "t"]).ok();
    before.run_with(&["topic", "produce", "t"], "a\n").ok();
    before.stop();
    let adopt = || {
        let new = directory();
        assert_eq!(
            ketcd(&["adopt", old.path().to_str().unwrap(), "--data", new.path().to_str().unwrap(), "--yes"])
                .0,
            0
        );
        Broker::dev(new.path(), &[]).owning(new)
    };
    let remove =
        |new: &Broker| ketcd(&["adopt", "--remove-old", "--yes", "--data", new.data().to_str().unwrap()]).1;

    let unserved = adopt();
    // A loop of links cannot be read even by root.
    let meta = old.path().join("meta.properties");
    fs::rename(&meta, old.path().join("aside")).unwrap();
    std::os::unix::fs::symlink(&meta, &meta).unwrap();
    assert!(Broker::on_etcd(unserved.data(), "embedded", &[]).fails_to_start(78).contains("cannot be read"));
    fs::rename(old.path().join("aside"), &meta).unwrap();

    let mut outdated = adopt();
    assert!(remove(&outdated).contains("no broker has served"));
    outdated.start();
    outdated.stop();
    before.start();
    before.run_with(&["topic", "produce", "t"], "b\n").ok();
    assert!(remove(&outdated).contains("a broker uses"));
    before.stop();
    let files = checksums(old.path());
    assert!(remove(&outdated).contains("since it was adopted"));
    assert_eq!(checksums(old.path()), files);

    assert!(
        Broker::on_etcd(unserved.data(), "embedded", &[]).fails_to_start(78).contains("since it was adopted")
    );

    add_log(old.path(), "left.out");
    let mut new = adopt().started();
    new.stop();
    assert!(remove(&new).contains("Done"));
    assert!(!old.path().join("t-0").exists() && old.path().join("left.out").exists());
    before.fails_to_start(78);
    assert!(remove(&new).contains("Done"));
    new.start();
    assert_eq!(new.run(&["topic", "consume", "t", "--from", "start", "--exit-at-end"]).ok(), "a\nb\n");
}

#[test]
fn settings_are_checked_without_directories() {
    let home = directory();
    let path = home.path().join("server.properties");
    fs::write(&path, "process.roles=broker\nbroker.rack=a\nlog.retention.hours=2160\nnum.partitions=6\n")
        .unwrap();
    let check =
        |setting| ketcd(&["adopt", "--check", "--kafka-config", path.to_str().unwrap(), "--set", setting]);

    let (code, text) = check("num.partitions=6");
    assert!(code == 1 && text.contains("set log.retention.ms=7776000000"), "{text}");
    let (code, text) = check("log.retention.ms=7776000000");
    assert!(
        code == 0 && text.contains("setting num.partitions") && text.contains("setting broker.rack"),
        "{text}"
    );

    fs::write(&path, "process.roles=broker\nremote.log.storage.system.enable=true").unwrap();
    let (code, text) = check("num.partitions=1");
    assert!(code == 1 && text.contains("would be left out"), "{text}");

    let ports = harness::Ports::reserve();
    fs::write(&path, format!("zookeeper.connect={}", ports.address())).unwrap();
    assert!(check("num.partitions=1").1.contains("ZooKeeper cannot be read"));
}

#[test]
fn check_refuses_an_etcd_that_runs_without_the_configured_tls_and_lists_one_that_does_not_run() {
    let home = directory();
    let path = home.path().join("server.properties");
    fs::write(&path, "process.roles=broker\n").unwrap();
    let check = |address: &str| {
        let endpoints = format!("etcd.endpoints=https://{address}");
        let settings = ["--set", &endpoints, "--set", "etcd.request.timeout=500"];
        ketcd(&[["adopt", "--check", "--kafka-config", path.to_str().unwrap()], settings].concat())
    };

    let ports = harness::Ports::reserve();
    let (code, text) = check(&ports.address());
    assert!(code == 0 && text.contains("etcd: it cannot be reached"), "{text}");

    let data = directory();
    let listen = format!("etcd.embedded.listen={}", ports.address());
    let _without_tls = Broker::on_etcd(data.path(), "embedded", &[&listen]).started();
    let (code, text) = check(&ports.address());
    assert!(code != 0 && text.contains("etcd"), "{text}");
}

#[test]
fn image_does_not_start_empty_above_the_directory_that_it_should_adopt() {
    let volume = directory();
    let old = volume.path().join("kafka-logs");
    fs::create_dir(&old).unwrap();
    fs::write(old.join("meta.properties"), KRAFT).unwrap();
    add_log(&old, "t-0");

    let mut command = harness::program::command();
    command.args(["broker", "--kafka-image"]).env("KETCD_ADOPT", "true").env("KAFKA_LOG_DIRS", volume.path());
    let text = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(text.contains(&format!("set KAFKA_LOG_DIRS={}", old.display())), "{text}");
}

#[test]
fn old_segment_that_was_written_again_with_the_same_size_is_not_removed() {
    let old = directory();
    let mut before = Broker::dev(old.path(), &[]).started();
    before.run(&["topic", "create", "t"]).ok();
    before.run_with(&["topic", "produce", "t"], "a\n").ok();
    before.stop();
    let new = directory();
    let [old_path, new_path] = [&old, &new].map(|it| it.path().to_str().unwrap());
    assert_eq!(ketcd(&["adopt", old_path, "--data", new_path, "--yes"]).0, 0);
    Broker::dev(new.path(), &[]).started().stop();
    let remove = || ketcd(&["adopt", "--remove-old", "--data", new_path]);

    // A start that fails removes only this marker.
    fs::remove_file(old.path().join(".kafka_cleanshutdown")).unwrap();
    assert_eq!(remove().0, 0);

    let segment = fs::File::open(old.path().join("t-0/00000000000000000000.log")).unwrap();
    segment.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(remove().1.contains("since it was adopted"));
}
