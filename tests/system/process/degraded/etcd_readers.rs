//! A command that reads etcd for a long time goes on when its member fails.

use harness::cluster::Options;
use harness::{Cluster, Process, program};

use crate::process::or_skip;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn meta_watch_continues_at_the_next_member_of_etcd() {
    let options = Options { brokers: 1, etcds: 3, ..Options::default() };
    let Some(mut cluster) = or_skip(Cluster::start(options).await) else { return };
    let arguments = ["meta", "watch", "--etcd", &cluster.etcd.endpoint(), "--cluster", "ketcd"];
    let mut watch = Process::new("the watch", program::path(), &arguments);
    watch.spawn();
    watch.wait_for_line(0, "watching");
    cluster.create_topic("before", 1, 1, &[]).await;
    watch.wait_for_line(0, "topics/name/before");

    cluster.etcd.member(0).kill();
    cluster.create_topic("after", 1, 1, &[]).await;

    watch.wait_for_line(0, "topics/name/after");
    assert_eq!(watch.lines_with(0, "topics/name/before"), 1, "{}", watch.output());
}
