//! Data threads never wait for a disk: strace records their system calls, the kernel counts their page
//! faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use harness::client::{self, Producer};
use harness::process::{children, command};
use harness::program::ketcd;
use harness::{Broker, directory, skip};

/// System calls that may wait for a disk. Appends (`pwritev`) are not included: they write to memory.
/// There are no reads, because sent data is memory-mapped.
const BLOCKING_CALLS: &str = "open,openat,openat2,creat,fallocate,fsync,fdatasync,msync,sync_file_range,\
    syncfs,ftruncate,truncate,rename,renameat,renameat2,unlink,unlinkat,mkdir,mkdirat,rmdir,pread64,preadv,\
    preadv2,getdents64,statfs,fstatfs,flock,copy_file_range,sendfile,stat,newfstatat,statx";
/// Names of the data threads (`server/runtimes.rs`).
const DATA_THREADS: &str = "ketcd-data";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_threads_make_no_blocking_disk_calls() {
    match command("strace").args(["-o", "/dev/null", "true"]).output() {
        Err(_) => return skip("strace is not there: run tests/setup/strace.sh"),
        Ok(tried) if !tried.status.success() => return skip("strace may not trace here"),
        Ok(_) => {}
    }
    let folder = directory();
    let trace = folder.path().join("trace");
    let trace_calls = format!("trace={BLOCKING_CALLS}");
    let mut node =
        Broker::dev(&folder.path().join("data"), &["--set", "log.retention.check.interval.ms=200"])
            .under(&[
                "strace",
                "-f",
                "--seccomp-bpf",
                "-Y",
                "-s",
                "80",
                "-qq",
                "-o",
                trace.to_str().unwrap(),
                "-e",
                &trace_calls,
            ])
            .started();
    workload(&node).await;
    assert!(node.metric("ketcd_sys_blocked_calls_total") == 0.0, "{}", node.output());
    let broker = children(node.pid())[0];
    let data_threads = threads_of(broker.as_raw_nonzero().get().unsigned_abs());
    assert!(data_threads.values().any(|name| name.starts_with(DATA_THREADS)), "{data_threads:?}");
    assert!(node.stops_below(), "{}", node.output());

    let trace = std::fs::read_to_string(&trace).unwrap();
    let mut seen: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for line in trace.lines() {
        if let Some((thread, call)) = thread_and_call(line) {
            seen.entry(thread.to_owned()).or_default().insert(call);
        }
    }
    // Checks that strace works: storage threads make all of these calls.
    let storage: BTreeSet<_> =
        seen.iter().filter(|(name, _)| name.starts_with("storage")).flat_map(|(_, calls)| calls).collect();
    for call in ["openat", "ftruncate"] {
        assert!(storage.contains(&call), "storage threads were not seen to {call}: {seen:?}");
    }
    assert!(seen.values().flatten().any(|call| ["fsync", "fdatasync", "msync"].contains(call)), "{seen:?}");
    let broken: Vec<_> = trace
        .lines()
        .filter(|line| thread_and_call(line).is_some_and(|(thread, _)| thread.starts_with(DATA_THREADS)))
        // If another thread interrupts the line of a call, its first part has the arguments.
        .filter(|line| !line.contains(" resumed>"))
        // Calls that the C library, the allocator and the runtime make when a thread starts.
        .filter(|line| {
            !["/proc/", "/sys/", "/etc/"].iter().any(|kernel| line.contains(&format!("\"{kernel}")))
        })
        .collect();
    assert!(broken.is_empty(), "data threads waited for a disk:\n{}", broken.join("\n"));
}

/// Creates, produces, rolls, applies retention, fetches, changes, deletes: everything that uses files.
async fn workload(node: &Broker) {
    let bootstrap = node.bootstrap();
    let small = [("segment.bytes", "1048576"), ("retention.bytes", "2097152"), ("flush.messages", "50")];
    client::create_topic(&bootstrap, "t", 3, &small).await;
    for partition in 0..3 {
        let mut producer = Producer::new(&bootstrap, "t", partition, 5_000).await;
        for _ in 0..60 {
            producer.send(10).await;
        }
        assert!(!producer.acked.is_empty());
        let found = client::read_all(&bootstrap, "t", partition, i64::from(producer.next_number) - 20).await;
        assert_eq!(found.len(), 20);
    }
    let (code, message) =
        client::alter_config(&bootstrap, (client::TOPIC, "t"), "retention.bytes", Some("1048576"))
            .await
            .unwrap();
    assert_eq!(code, ketcd::protocol::error::ErrorCode::None, "{message}");
    for arguments in [
        vec!["topic", "describe", "t"],
        vec!["topic", "list"],
        vec!["cluster"],
        vec!["topic", "trim", "t", "--partition", "0", "--before", "590", "--yes"],
        vec!["topic", "create", "short", "-p", "2"],
        vec!["topic", "delete", "short", "--yes"],
        vec!["topic", "alter", "t", "-p", "4"],
    ] {
        let whole = [arguments, vec!["-b", &bootstrap]].concat();
        let (code, text) = ketcd(&whole);
        assert_eq!(code, 0, "{whole:?}: {text}");
    }
    node.wait_for_line(0, "records are removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_of_uncached_pages_causes_no_faults_on_data_threads() {
    // Needs a real disk: the pages of tmpfs never leave memory.
    let folder =
        tempfile::Builder::new().prefix("ketcd-cold-").tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let node = Broker::dev(folder.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[("segment.bytes", "1048576")]).await;
    let mut producer = Producer::new(&bootstrap, "t", 0, 1_000).await;
    for _ in 0..160 {
        producer.send(50).await;
    }
    let segments = drop_from_memory(&folder.path().join("t-0"));
    assert!(segments > 3, "{segments} segments");
    let before = major_faults(node.pid());
    assert!(!before.is_empty(), "no data thread has the expected name: {:?}", threads_of(node.pid()));
    let found = client::read_all(&bootstrap, "t", 0, 0).await;
    assert_eq!(found.len(), 8_000);
    assert_eq!(major_faults(node.pid()), before, "data threads waited for the disk");
    assert!(node.metric("ketcd_sys_blocked_calls_total") == 0.0);
}

/// Writes the sealed segments to the disk and asks the kernel to drop their pages. Returns their number. The
/// active segment stays cached, because the broker relies on recent writes being in memory.
fn drop_from_memory(partition: &Path) -> usize {
    let files = std::fs::read_dir(partition).unwrap().flatten().map(|file| file.path());
    let mut segments: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|end| end == "log")).collect();
    segments.sort();
    segments.pop();
    for path in segments.iter().flat_map(|path| [path.clone(), path.with_extension("index")]) {
        let opened = std::fs::File::open(path).unwrap();
        opened.sync_all().unwrap();
        rustix::fs::fadvise(&opened, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
    segments.len()
}

/// Major page faults of each data thread so far, by thread id.
fn major_faults(pid: u32) -> BTreeMap<u32, u64> {
    let threads = threads_of(pid).into_iter().filter(|(_, name)| name.starts_with(DATA_THREADS));
    threads
        .map(|(thread, _)| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/task/{thread}/stat")).unwrap();
            let after_name = stat.rsplit_once(')').unwrap().1;
            (thread, after_name.split_whitespace().nth(9).unwrap().parse().unwrap())
        })
        .collect()
}

fn threads_of(pid: u32) -> BTreeMap<u32, String> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    tasks
        .filter_map(|task| {
            let name = std::fs::read_to_string(task.path().join("comm")).ok()?;
            Some((task.file_name().to_str()?.parse().ok()?, name.trim().to_owned()))
        })
        .collect()
}

/// `1234<name> call(...` as `strace -f -Y` prints it.
fn thread_and_call(line: &str) -> Option<(&str, &str)> {
    let (_, rest) = line.split_once('<')?;
    let (thread, rest) = rest.split_once('>')?;
    let rest = rest.trim_start();
    // The second half of a call that another thread interrupted also contains its name.
    let call = rest.strip_prefix("<... ").unwrap_or(rest);
    Some((thread, call.split(['(', ' ']).next()?))
}
