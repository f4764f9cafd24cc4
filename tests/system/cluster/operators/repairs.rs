//! The operator runs what health names, until the cluster is healthy.

use std::collections::BTreeSet;

use harness::Wait;
use serde_json::Value;

use super::Operator;
use super::changes::COMPACTED;
use super::records::BROKEN;

fn names_in(list: &Value) -> BTreeSet<String> {
    list.as_array().unwrap().iter().map(|topic| topic["name"].as_str().unwrap().to_owned()).collect()
}

/// Whether a stray has records that a leader lacked. A log that was compacted beyond the leader's end is kept
/// whole, as an ordinary stray. The ordinary strays of other topics do not count: they would excuse a loss
/// that health has not reported.
fn is_set_aside(stray: &Value, topics: &Value) -> bool {
    let topic = topics.as_array().unwrap().iter().find(|topic| topic["name"] == stray["topic"]);
    let is_copy = topic.is_some_and(|topic| topic["id"] != stray["topic_id"]);
    !stray["set_aside_ms"].is_null() || (stray["topic"] == COMPACTED && is_copy)
}

impl Operator {
    /// Waits until all brokers follow the restored etcd. `refusals`: how many there were before a restore
    /// that they may refuse.
    pub(super) async fn until_restored(&mut self, mut refusals: Option<usize>) {
        let wait = Wait::until(&format!("{BROKEN} all brokers follow etcd"));
        loop {
            refusals.iter_mut().for_each(|before| self.decide_if_refused(before));
            // For a moment, a broker also writes to an etcd that it is going to refuse. But it does not show
            // the change.
            let mut follow = Vec::new();
            for broker in self.cluster.bootstraps() {
                let name = self.new_name("probe");
                let target = ["--group", &name, "--timeout", "2s", "-b", &broker];
                let run = |command: &[&str]| harness::program::run(&[command, &target].concat());
                run(&["config", "set", "share.auto.offset.reset=earliest"]);
                follow.push(run(&["config", "describe"]).stdout.contains("earliest"));
            }
            if follow.iter().all(|follows| *follows) && self.registrations().await.len() == follow.len() {
                break;
            }
            wait.again(format!("{follow:?}")).await;
        }
    }

    pub(super) async fn repair(&mut self) {
        let wait = Wait::until(&format!("{BROKEN} the cluster is healthy"));
        loop {
            let health = self.attempt("cluster health -o json");
            let said = health.stdout + &health.stderr;
            if said.contains("restored_values_held") {
                self.decide_about_held_values(&said).await;
            } else if said.contains("records_set_aside") {
                self.read_set_aside().await;
            } else if said.contains("ketcd topic strays") {
                self.read_set_aside().await;
                self.adopt_or_delete_strays();
            } else if let Some(topic) = self.given_up_topic_without_log(&said) {
                self.run(&format!("topic delete {topic} --now --yes"));
            } else if let Some(trim) = self.trim_of_expired_gap(&said) {
                // Health may still show a gap that was just given up.
                let ended = self.attempt(&format!("{trim} --yes"));
                println!("$ ketcd {trim}\n{}{}", ended.stdout, ended.stderr);
            } else if let Some(broker) =
                self.cluster.ids().into_iter().find(|id| said.contains(&format!("drain {id} --undo")))
            {
                self.run(&format!("cluster drain {broker} --undo"));
            } else if health.code == 0 && self.has_all_topics() && self.serves_tiered_topics() {
                return;
            }
            wait.again(said).await;
        }
    }

    /// A restore brings a deleted topic back, although the disk with its only replica may have been replaced
    /// since.
    fn given_up_topic_without_log(&self, health: &str) -> Option<String> {
        let (_, partitions) = health.split_once("has found no log for")?;
        let (partitions, _) = partitions.split_once(')')?;

        let in_use = names_in(&self.attempt("topic list -o json").json());
        let topic = in_use.into_iter().find(|name| partitions.contains(&format!("{name}-")))?;
        if self.records.topics().contains_key(&topic) { None } else { Some(topic) }
    }

    /// Restored metadata may not know that records have expired before they were copied. Only the operator
    /// can then tell that gap from a lost manifest. The next check fails if the command gives up any other
    /// record.
    fn trim_of_expired_gap(&self, health: &str) -> Option<String> {
        let (_, repair) = health.split_once("they expired in an outage")?;
        let (_, command) = repair.split_once("`ketcd topic trim ")?;
        let (arguments, _) = command.split_once('`')?;
        let (name, _) = arguments.split_once(' ')?;

        // A topic that the operator has deleted comes back with a restore.
        let is_explained = self.records.topics().get(name).is_none_or(|topic| topic.may_have_unknown_expiry);
        if is_explained { Some(format!("topic trim {arguments}")) } else { None }
    }

    pub(super) fn has_held_values(&self) -> bool {
        self.attempt("meta restore --accept").stderr.contains("These restored values")
    }

    async fn decide_about_held_values(&mut self, health: &str) {
        // A broker may still show what the operator has just decided.
        if !self.has_held_values() {
            return;
        }
        let file = health.split("back from ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap();
        if self.random.chance(50) {
            self.confirm("meta restore --accept");
        } else {
            self.confirm(&format!("meta restore {file} --replace"));
            // Health is still good until the brokers have seen this restore and begin its elections.
            self.until_restored(None).await;
        }
    }

    /// Makes topics of the records that were set aside, notes their values, and deletes them.
    async fn read_set_aside(&mut self) {
        let Some((strays, listed)) = self.strays_and_topics() else { return };
        let set_aside = strays.as_array().unwrap().iter().filter(|log| is_set_aside(log, &listed));
        for id in set_aside.map(|log| log["topic_id"].as_str().unwrap()).collect::<BTreeSet<_>>() {
            let name = self.new_name("aside");
            self.run(&format!("topic adopt {id} --name {name} -c remote.storage.enable=false"));
            self.set_aside.extend(self.values_in(&name).await);
            self.run(&format!("topic delete {name} --now --yes"));
        }
    }

    pub(super) async fn values_in(&self, topic: &str) -> BTreeSet<String> {
        self.cluster.until_in_sync(topic).await;
        // The leader of an adopted topic may still be opening its log.
        let values = harness::eventually_blocking("the topic is read", || {
            let read = self.attempt(&format!("topic consume {topic} --from start -e"));
            if read.code == 0 { Ok(read.stdout) } else { Err(read.stderr) }
        });
        values.lines().map(str::to_owned).collect()
    }

    /// `None` if a command has failed. The repair then asks health again.
    fn strays_and_topics(&self) -> Option<(Value, Value)> {
        let strays = self.attempt("topic strays -o json");
        let listed = self.attempt("topic list -o json");
        if strays.code != 0 || listed.code != 0 {
            return None;
        }
        Some((strays.json(), listed.json()))
    }

    /// Adopts the logs of topics that have vanished, and deletes the others.
    fn adopt_or_delete_strays(&self) {
        let Some((strays, listed)) = self.strays_and_topics() else { return };
        let in_use = names_in(&listed);
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let topics: BTreeSet<_> = strays
            .as_array()
            .unwrap()
            .iter()
            .filter(|log| !is_set_aside(log, &listed))
            .map(|log| (text(&log["topic"]), text(&log["topic_id"])))
            .collect();
        for (name, id) in topics {
            let is_wanted = !in_use.contains(&name)
                && self.records.topics().get(&name).is_some_and(|topic| topic.has_records());
            let line = if is_wanted {
                format!("topic adopt {id} -c retention.ms=-1")
            } else {
                format!("topic delete --id={id} --yes")
            };
            // A broker may still be renaming its logs: health then names them again.
            let ended = self.attempt(&line);
            println!("$ ketcd {line}\n{}{}", ended.stdout, ended.stderr);
        }
    }

    /// Health reports a leader that waits for the bucket only when that has lasted for a while.
    fn serves_tiered_topics(&self) -> bool {
        let mut names = self.records.names(false);
        names.retain(|name| self.records.topics()[name].is_tiered);
        names.iter().all(|name| self.attempt(&format!("topic describe {name}")).code == 0)
    }

    /// Whether all topics with records exist. The others may have vanished.
    fn has_all_topics(&self) -> bool {
        let in_use = names_in(&self.attempt("topic list -o json").json());
        let mut topics = self.records.topics();
        topics.retain(|name, topic| topic.is_deleted || topic.has_records() || in_use.contains(name));
        topics.iter().all(|(name, topic)| topic.is_deleted || in_use.contains(name))
    }
}
