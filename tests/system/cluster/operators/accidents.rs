//! What happens to the cluster beside restores. A record that was acknowledged and is on some disk must be in
//! its topic or in a stray afterwards.

use std::fs::File;
use std::time::Duration;

use harness::wall_clock::WallClock;
use harness::{client, eventually_blocking, pause, skip};
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use super::Operator;
use super::records::BROKEN;

/// A fault that must remove no records stays for this long, so that the checks of the retention see it.
pub const FAULT_LASTS: Duration = Duration::from_millis(2_500);

impl Operator {
    /// Kills these brokers at the same moment.
    pub(super) async fn kill(&mut self, brokers: &[i32]) {
        println!("brokers {brokers:?} are killed");
        brokers.iter().for_each(|id| self.cluster.freeze(*id));
        brokers.iter().for_each(|id| self.cluster.kill(*id));
        for id in brokers {
            self.cluster.end_session(*id).await;
        }
    }

    /// Starts the brokers that do not run, in any order.
    pub(super) async fn start_others(&mut self) {
        let mut stopped = self.cluster.ids();
        stopped.retain(|id| !self.cluster.brokers[id].is_running());
        stopped.sort_by_cached_key(|_| self.random.next());
        for id in stopped {
            self.cluster.restart(id).await;
        }
    }

    /// All brokers lose power. Of each partition, one replica has all records, and that is not its leader if
    /// there are others.
    pub(super) async fn lose_power(&mut self) {
        let mut shortened = Vec::new();
        for topic in self.records.names(false) {
            self.cluster.until_in_sync(&topic).await;
            for (index, partition) in self.cluster.view(&topic).await.partitions {
                let mut replicas = partition.replicas.clone();
                replicas.sort_by_cached_key(|id| (*id == partition.leader, self.random.next()));
                shortened.extend(replicas[1..].iter().map(|id| (*id, format!("{topic}-{index}"))));
            }
        }

        self.kill(&self.cluster.ids()).await;
        for id in self.cluster.ids() {
            // Without it, a broker cannot prove that only its process has died (rule B2).
            std::fs::remove_file(self.cluster.data_of(id).join("ketcd-run")).unwrap();
        }
        for (broker, partition) in shortened {
            self.shorten_last_segment(broker, &partition);
        }
        self.start_others().await;
    }

    pub(super) fn shorten_last_segment(&mut self, broker: i32, partition: &str) {
        let files = std::fs::read_dir(self.cluster.data_of(broker).join(partition))
            .unwrap()
            .map(|file| file.unwrap().path());
        let Some(last) = files.filter(|path| path.extension().is_some_and(|it| it == "log")).max() else {
            return;
        };

        let written = std::fs::read(&last).unwrap().iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let kept = self.random.below(written as u64 + 1);
        println!("{} keeps {kept} of {written} bytes", last.display());
        File::options().write(true).open(last).unwrap().set_len(kept).unwrap();
    }

    /// Leaves one broker running, which leads the last partition of `topic` without its last records. Returns
    /// the acknowledged values.
    pub(super) async fn elect_stale_replica(&mut self, topic: &str) -> Vec<String> {
        let (index, partition) = self.cluster.view(topic).await.partitions.pop_last().unwrap();
        let stale = self.random.pick(&partition.replicas);
        self.kill(&[stale]).await;
        for _ in 0..self.random.between(1, 15) {
            self.records.write_to(&self.cluster.answering(), topic, index).await;
        }

        self.kill(&self.cluster.running()).await;
        let values = self.records.topics().get_mut(topic).unwrap().take_values();
        self.cluster.restart(stale).await;
        // It fails for the partitions of which this broker has no replica.
        let elected = self.attempt(&format!("cluster elect {topic} --unclean --yes"));
        println!("an unclean election of {topic}: {}{}", elected.stdout, elected.stderr);
        self.cluster
            .until(topic, "the stale replica leads", |view| view.partitions[&index].leader == stale)
            .await;
        values
    }

    /// Checks that each of `values` is in the topic, or was set aside.
    pub(super) async fn check_kept(&mut self, topic: &str, values: &[String]) {
        self.records.write_to_all(topic).await;
        self.repair().await;

        let in_topic = self.values_in(topic).await;
        let lost = values
            .iter()
            .filter(|value| !in_topic.contains(*value) && !self.set_aside.contains(*value))
            .count();
        assert_eq!(lost, 0, "{BROKEN} acknowledged records of {topic} are neither in it nor in a stray");
    }

    /// Runs `work` while the clock of a broker is wrong. Afterwards that broker leads partitions again.
    pub(super) async fn with_wrong_clock(&mut self, broker: i32, days: i32, work: impl FnOnce(&mut Self)) {
        let file = self.files.path().join(format!("clock{broker}"));
        let Ok(clock) = WallClock::of(self.cluster.at(broker), file).inspect_err(|why| skip(why)) else {
            return;
        };
        let is_wrong_at_start = self.random.chance(50);
        self.has_had_wrong_clock = true;
        println!("the clock of broker {broker} is {days} days ahead; at its start: {is_wrong_at_start}");

        self.kill(&[broker]).await;
        clock.set_days_ahead(if is_wrong_at_start { days } else { 0 });
        self.cluster.restart(broker).await;
        clock.set_days_ahead(days);

        let warns = |operator: &Self| {
            operator.cluster.brokers[&broker].metric(r#"ketcd_warnings{kind="clock_differs"}"#) > 0.0
        };
        eventually_blocking("the broker warns of its clock", || warns(self));
        work(self);
        pause(FAULT_LASTS).await;

        clock.set_days_ahead(0);
        eventually_blocking("the warning ends", || !warns(self));
        self.repair().await;
        self.attempt("cluster elect");
    }

    /// Asks for the topics that a restore has lost, as a producer does that creates topics.
    pub(super) async fn request_vanished_topics(&self) {
        for name in self.records.names(false) {
            if !self.cluster.view(&name).await.partitions.is_empty() {
                continue;
            }

            let topic = MetadataRequestTopic::default().with_name(Some(client::named(&name)));
            let request = MetadataRequest::default()
                .with_topics(Some(vec![topic]))
                .with_allow_auto_topic_creation(true);
            for broker in self.cluster.answering() {
                let response = client::connect(&broker).await.call_at(&request, 12).await.unwrap();
                assert!(response.topics[0].partitions.is_empty(), "{BROKEN} {name} was created again");
            }
        }
    }
}
