//! Many groups, and groups with many members.

use std::time::{Duration, Instant};

use harness::client::{UniformTopic, create_topic};
use harness::groups::{TOPIC, classic, commit, consumer, find_coordinator};
use ketcd::types::Clock;

use super::KIB;
use super::run::{at_two_sizes, print_cpu_time, print_time};

#[test]
fn each_group_has_its_lag_in_the_metrics() {
    const PARTITIONS: i32 = 12;

    at_two_sizes(100, "groups with 12 offsets", async |run| {
        let broker = run.broker(1, &[]);
        create_topic(&broker.bootstrap(), TOPIC, PARTITIONS, &[]).await;
        UniformTopic::open(&broker.bootstrap(), TOPIC, PARTITIONS, 1).await.append(3).await;
        let mut peer = broker.peer().await;
        find_coordinator(&mut peer).await;
        for number in 0..run.size {
            commit(&mut peer, &format!("group-{number}"), 0..PARTITIONS, 1).await;
        }

        let scrape = std::thread::spawn(move || (broker.admin("/metrics").1, broker));
        let mut longest = Duration::ZERO;
        while !scrape.is_finished() {
            let begun = Instant::now();
            commit(&mut peer, "group-0", 0..1, 1).await;
            longest = longest.max(begun.elapsed());
        }
        println!("    the slowest commit during a scrape takes {longest:.1?}");

        let (text, _broker) = scrape.join().unwrap();
        let lags = text.lines().filter(|line| line.starts_with("ketcd_group_total_lag{"));
        let right =
            lags.filter(|line| line.rsplit(' ').next().unwrap().parse() == Ok(f64::from(2 * PARTITIONS)));
        run.count("groups without their lag", run.size - right.count(), 0);
    });
}

#[test]
fn group_writes_as_much_for_each_member_whatever_its_size() {
    at_two_sizes(20, "members, and as many partitions", async |run| {
        let broker = run.broker(1, &["offsets.topic.num.partitions=1"]);
        create_topic(&broker.bootstrap(), TOPIC, run.size as i32, &[]).await;
        find_coordinator(&mut broker.peer().await).await;

        for protocol in ["classic", "consumer"] {
            let before = broker.metric("ketcd_log_size_bytes");
            let settle = async {
                if protocol == "classic" {
                    classic::start_and_leave(&broker, &Clock::system(), protocol, run.size).await
                } else {
                    consumer::start_and_leave(&broker, &Clock::system(), protocol, run.size, run.size as i32)
                        .await
                }
            };
            let times =
                print_cpu_time(&broker, &format!("a member, {protocol} protocol"), run.size, settle).await;
            print_time("until all have their partitions", Duration::from_secs_f64(times.start_ms / 1e3));

            let written = (broker.metric("ketcd_log_size_bytes") - before) as usize;
            run.count("bytes written for a member", written / run.size, 4 * KIB);
        }
    });
}
