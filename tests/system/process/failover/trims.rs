//! A replica misses a trim, and leads later (rule L18).

use harness::client::{self, Producer};
use harness::eventually;

use super::brokers::Brokers;
use super::replacement::run;

const EARLIEST: i64 = -2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trimmed_records_do_not_return_with_an_eligible_replica_that_was_offline() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(3, "t", &[&[2, 1]], &[("min.insync.replicas", "2")]).await;
    Producer::new(&brokers.bootstrap(2), "t", 0, 100).await.send(10).await;

    brokers.stop(1);
    brokers.until("t", "broker 1 has left the ISR", |view| view.partitions[&0].isr == [2]).await;
    run(&brokers, 3, "topic trim t --before 8 --yes --timeout 100s").ok();
    brokers.kill(2);
    brokers.restart(1).await;
    brokers.until("t", "broker 1 leads", |view| view.partitions[&0].leader == 1).await;

    let start = eventually("the new leader responds", async || {
        let mut leader = client::connect(&brokers.bootstrap(1)).await;
        let (error, _, start, _) = client::list_offset(&mut leader, "t", 0, EARLIEST).await;
        (error == 0).then_some(start)
    })
    .await;
    assert_eq!(start, 8);
}
