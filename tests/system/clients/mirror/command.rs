//! The subcommands of `ketcd mirror` between two clusters.

use harness::program::{self, CommandOutput};
use harness::{Process, eventually_blocking};
use serde_json::Value;

/// A running `ketcd mirror run`, and the other subcommands for the same clusters.
pub struct Mirror {
    pub process: Process,
    /// The options that name the clusters and their logins.
    clusters: String,
}

impl Mirror {
    /// Starts to copy all topics and groups.
    pub fn start(source: &str, target: &str) -> Self {
        Self::start_with(format!("--from {source} -b {target}"))
    }

    /// [`Mirror::start`] with the options that name the clusters and their logins.
    pub fn start_with(clusters: String) -> Self {
        let command = format!("mirror run {clusters}");
        let mut process = Process::new("the mirror", program::path(), &words(&command));
        process.spawn();
        Self { process, clusters }
    }

    /// Waits until `status` says that each of these topics has all records of the source.
    #[track_caller]
    pub fn until_in_sync(&self, topics: &[&str]) {
        eventually_blocking("the mirrors are in sync", || {
            let status = self.run("status -o json", topics);
            let mirrors: Vec<Value> = serde_json::from_str(&status.stdout).unwrap_or_default();
            assert!(mirrors.iter().all(|mirror| mirror["state"] != "stopped"), "{}", status.stdout);

            let is_in_sync = |mirror: &&Value| mirror["state"] == "in-sync" && mirror["lag"] == 0;
            if mirrors.iter().filter(is_in_sync).count() != topics.len() {
                return Err(format!("{}{}", status.stdout, status.stderr));
            }

            let mut partitions = mirrors.iter().flat_map(|mirror| mirror["partitions"].as_array().unwrap());
            assert!(partitions.all(|it| it["lost"].as_array().unwrap().is_empty()), "{}", status.stdout);
            Ok(())
        });
    }

    pub fn promote(&self, topics: &[&str]) -> CommandOutput {
        self.run("promote --quiet-for 1s", topics)
    }

    /// Ends the copy with SIGTERM, which must be a clean end.
    pub fn stop(mut self) {
        assert!(self.process.stop().success());
    }

    pub fn run(&self, subcommand: &str, topics: &[&str]) -> CommandOutput {
        program::run(&words(&format!("mirror {subcommand} {} {}", topics.join(" "), self.clusters)))
    }
}

pub fn words(command: &str) -> Vec<&str> {
    command.split_whitespace().collect()
}
