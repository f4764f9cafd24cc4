//! ketcd and Apache Kafka, each with the same small memory limit, get many gigabytes on the real disk:
//! `make real-size`. Each is filled, read from the disk, killed, started with a cold cache and stopped. The
//! figures are printed, and fail nothing.

use std::time::{Duration, Instant};

use harness::client::{UniformTopic, create_topic};
use harness::measure::{self, short};
use harness::{Broker, ControlGroup, Java, Wait, block_on, directory, page_cache, skip};

const MIB: usize = 1 << 20;
const TOPIC: &str = "large";
const PARTITIONS: i32 = 60;
/// Each batch has one such record, and so gets an entry in both indexes.
const RECORD_BYTES: usize = 4096;
/// Kafka's heap. The JVM needs about 110 MiB beside it, so more would leave no page cache in 256 MiB.
const KAFKA_HEAP_EIGHTHS: usize = 3;

struct Times {
    cold_read: Duration,
    start_after_kill: Duration,
}

#[test]
fn brokers_with_many_gigabytes_serve_all_partitions_after_a_kill() {
    if let Some(why) = Java::Kafka.missing() {
        return skip(&why);
    }
    if !page_cache::can_evict() {
        return skip("the temporary folder is in memory: set TMPDIR to one on a disk");
    }
    let memory_mib: usize =
        std::env::var("KETCD_REAL_SIZE_MEMORY_MIB").map_or(256, |mib| mib.parse().unwrap());
    let [Some(ketcd_group), Some(kafka_group)] = [(); 2].map(|()| ControlGroup::new(memory_mib * MIB)) else {
        return skip("a memory limit needs root");
    };
    let gib: f64 = std::env::var("KETCD_REAL_SIZE_GIB").map_or(30.0, |gib| gib.parse().unwrap());
    let bytes = (gib * 1024.0) as usize * MIB;

    println!("\nketcd in {memory_mib} MiB, {gib} GiB");
    let of_ketcd = block_on(measure_broker(ketcd_group.limit(ketcd()), bytes));
    println!("Apache Kafka in {memory_mib} MiB, {gib} GiB");
    let of_kafka = block_on(measure_broker(kafka_group.limit(kafka(memory_mib)), bytes));
    println!(
        "ketcd needs {} of Kafka's time for the cold read, and {} for the start after the kill.",
        short(of_ketcd.cold_read.div_duration_f64(of_kafka.cold_read)),
        short(of_ketcd.start_after_kill.div_duration_f64(of_kafka.start_after_kill))
    );
}

fn ketcd() -> Broker {
    let data = directory();
    let mut broker = Broker::dev_with_defaults(data.path(), &[]).owning(data);
    broker.set_program(measure::program());
    broker
}

fn kafka(memory_mib: usize) -> Broker {
    let heap_mib = memory_mib * KAFKA_HEAP_EIGHTHS / 8;
    let data = directory();
    Broker::kafka(data.path(), &["--heap", &heap_mib.to_string()]).owning(data)
}

/// The data goes with the broker, so the disk needs room for only one.
async fn measure_broker(mut broker: Broker, bytes: usize) -> Times {
    broker.start();
    create_topic(&broker.bootstrap(), TOPIC, PARTITIONS, &[]).await;
    let mut topic = UniformTopic::open(&broker.bootstrap(), TOPIC, PARTITIONS, RECORD_BYTES).await;

    timed("write", topic.append_bytes(bytes / PARTITIONS as usize)).await;
    print_memory(&broker);

    // Otherwise the read would share the disk with the last writes.
    page_cache::evict(broker.data());
    let disk_bytes = broker.read_bytes();
    let cpu_time = broker.cpu_time();
    let cold_read = timed("cold read", topic.read_from(0)).await;
    print_bytes("read from the disk", broker.read_bytes() - disk_bytes);
    println!("    {:<20} {:>8} s", "CPU time", short((broker.cpu_time() - cpu_time).as_secs_f64()));
    print_memory(&broker);

    // A broker is usually killed at work, so each log gets a last change.
    topic.append(1).await;
    broker.kill();
    page_cache::evict(broker.data());
    let start_after_kill = timed("start after the kill", start_and_read_ends(&mut broker, &topic)).await;
    print_bytes("read from the disk", broker.read_bytes());
    print_memory(&broker);

    topic.append(1).await;
    timed("stop", async { broker.stop() }).await;
    Times { cold_read, start_after_kill }
}

async fn start_and_read_ends(broker: &mut Broker, topic: &UniformTopic) {
    broker.spawn();
    let wait = Wait::until("all partitions are served").times(30);
    while let Err(seen) = topic.check_served().await {
        assert_eq!(broker.ended(), None);
        wait.again(seen).await;
    }
    topic.read_from(topic.end - 1).await;
}

async fn timed(what: &str, work: impl Future) -> Duration {
    let begun = Instant::now();
    work.await;
    let time = begun.elapsed();

    println!("  {what:<22} {:>8} s", short(time.as_secs_f64()));
    time
}

fn print_memory(broker: &Broker) {
    print_bytes("heap", broker.memory_bytes("RssAnon"));
    print_bytes("page tables", broker.memory_bytes("VmPTE"));
}

fn print_bytes(what: &str, bytes: usize) {
    println!("    {what:<20} {:>8} MiB", short(bytes as f64 / MIB as f64));
}
