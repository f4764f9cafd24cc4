//! With `min.insync.replicas=1` the brokers are stopped in turn, and the last one loses records that the
//! others have (rule U1).

use std::fs;

use harness::eventually;

use super::{Brokers, RECORDS, SMALL_SEGMENTS};

/// What broker 1 loses while it is stopped.
#[derive(Debug, Clone, Copy)]
enum Loss {
    Disk,
    Folder,
    LastSegment,
}

impl Brokers {
    /// Stops the running brokers so that only broker 1 stays in the ISR, and removes files of that one.
    fn stop_in_turn_and_lose(&mut self, loss: Loss) {
        for id in self.running().into_iter().rev() {
            assert!(self.stop(id).success());
        }

        match loss {
            Loss::Disk => fs::remove_dir_all(self.data_of(1)).unwrap(),
            Loss::Folder => fs::remove_dir_all(self.data_of(1).join("t-0")).unwrap(),
            Loss::LastSegment => fs::remove_file(self.files(1, "t-0", ".log").last().unwrap()).unwrap(),
        }
    }

    /// Waits until health says that the election waits for exactly these brokers, and returns the command
    /// that it advises.
    async fn until_election_waits_for(&self, ids: &[i32]) -> String {
        let causes: Vec<_> = ids.iter().map(|id| format!("broker {id} is offline")).collect();
        let fact = format!("may have more records: {}.", causes.join("; "));

        eventually("health names the offline replicas", async || {
            let (_, health) = self.command("cluster health -o json");
            let command =
                health.split_once(&fact).and_then(|(_, rest)| rest.split_once("`ketcd ")?.1.split_once('`'));
            command.map(|(command, _)| command.to_owned()).ok_or(health.clone())
        })
        .await
    }

    /// Checks that no record is lost, and that broker 1 reports no loss when it leads again.
    async fn until_all_records_are_back(&self) {
        self.until_consumed(&Vec::from_iter(0..RECORDS)).await;
        self.until_in_sync("t").await;
        self.until_led_by(1).await;

        assert_eq!(self.put("new", Some("v")).await, RECORDS);
        self.until_consumed(&Vec::from_iter(0..=RECORDS)).await;
        self.until_command("cluster health", 0, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn complete_log_leads_if_the_last_copy_returns_after_the_others() {
    for loss in [Loss::Folder, Loss::Disk, Loss::LastSegment] {
        let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &SMALL_SEGMENTS).await else { return };
        brokers.stop_in_turn_and_lose(loss);
        for id in [2, 3, 1] {
            brokers.restart(id).await;
        }
        brokers.until_all_records_are_back().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_waits_for_offline_replicas_also_after_a_restart_of_the_last_copy() {
    for loss in [Loss::Folder, Loss::Disk] {
        let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
        brokers.stop_in_turn_and_lose(loss);
        brokers.restart(1).await;
        brokers.until_election_waits_for(&[2, 3]).await;

        assert!(brokers.stop(1).success());
        brokers.restart(1).await;
        brokers.restart(3).await;
        brokers.until_election_waits_for(&[2]).await;

        brokers.restart(2).await;
        brokers.until_all_records_are_back().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advised_command_elects_the_most_complete_log_without_the_offline_replica() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.stop_in_turn_and_lose(Loss::Disk);
    brokers.restart(1).await;
    brokers.restart(3).await;

    let command = brokers.until_election_waits_for(&[2]).await;
    let (code, said) = brokers.command(&format!("{command} --yes"));
    assert_eq!(code, 0, "{said}");
    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advised_command_goes_on_with_empty_logs_of_several_topics_and_the_loss_is_reported() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.create_topic(1, "other", &[&[1, 2], &[2, 1]], &[]).await;
    brokers.stop_in_turn_and_lose(Loss::Disk);
    brokers.restart(1).await;

    brokers.until_command("cluster health -o json", 1, "the election of 3 partitions").await;
    let command = brokers.until_election_waits_for(&[2, 3]).await;
    let (code, said) = brokers.command(&format!("{command} --yes"));
    assert_eq!(code, 0, "{said}");

    brokers.until("other", "the other topic has leaders", |view| view.is_led()).await;
    assert_eq!(brokers.put("new", Some("v")).await, 0);
    brokers.until_command("cluster health -o json", 1, "lost_logs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_only_the_last_copy_had_are_reported_as_lost() {
    let Some(mut brokers) = Brokers::filled(&[1, 2], &[]).await else { return };
    assert!(brokers.stop(2).success());
    let last = brokers.put("only on broker 1", Some("v")).await;
    brokers.stop_in_turn_and_lose(Loss::Folder);
    for id in [3, 2, 1] {
        brokers.restart(id).await;
    }

    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
    brokers.until_command("cluster health -o json", 1, &format!("t-0 from offset {last} to {last}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_is_limited_after_a_power_failure_unless_the_folder_is_gone_too() {
    for is_folder_gone in [false, true] {
        let Some(mut brokers) = Brokers::filled(&[1, 2], &[]).await else { return };
        assert!(brokers.stop(2).success());
        let has_checkpoint = |checkpoint: String| checkpoint.contains(&format!("t 0 {RECORDS}"));
        let checkpoint = brokers.data_of(1).join("replication-offset-checkpoint");
        eventually("the high watermark is stored", async || {
            fs::read_to_string(&checkpoint).is_ok_and(has_checkpoint)
        })
        .await;

        brokers.kill(1);
        // Without its run marker, a broker cannot tell a kill from a power failure (rule B2).
        fs::remove_file(brokers.data_of(1).join("ketcd-run")).unwrap();
        if is_folder_gone {
            fs::remove_dir_all(brokers.data_of(1).join("t-0")).unwrap();
        }
        brokers.restart(1).await;

        brokers.until_election_waits_for(&[2]).await;
        let (_, health) = brokers.command("cluster health -o json");
        assert_eq!(health.contains("5 minutes at most"), !is_folder_gone, "{health}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_with_unclean_elections_does_not_wait_for_offline_replicas() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[("unclean.leader.election.enable", "true")]).await
    else {
        return;
    };
    brokers.stop_in_turn_and_lose(Loss::Folder);
    brokers.restart(1).await;
    assert_eq!(brokers.put("new", Some("v")).await, 0);
}
