//! Asks about many groups with few requests, and asks their coordinators side by side.
//!
//! These requests only save time. A group without a clean answer is asked about alone afterwards, which
//! brings its retries and its error.

use std::collections::BTreeMap;

use ketcd_client::Request;

use crate::client::coordinators::Kind;
use crate::prelude::*;

/// The most groups in one FindCoordinator request.
const KEYS_PER_REQUEST: usize = 2_000;
/// The first version of FindCoordinator with several keys.
const FIRST_VERSION_WITH_KEYS: i16 = 4;

/// Returns what a response says of each group that has no error. It gets the groups of the request too.
type Reading<'a, Response, T> = dyn Fn(&[&str], Response) -> Vec<(String, T)> + 'a;

/// A request that names several groups, and how to read its response.
pub struct Question<'a, R: Request, T> {
    /// The most groups in one request.
    pub groups_max: usize,
    pub request: &'a dyn Fn(&[&str]) -> R,
    pub answers: &'a Reading<'a, R::Response, T>,
}

impl Cluster {
    /// Returns the answers that the coordinators of `groups` give at once.
    pub async fn ask_about_groups<R: Request, T>(
        &mut self,
        groups: &[&str],
        question: &Question<'_, R, T>,
    ) -> BTreeMap<String, T> {
        let mut answers = BTreeMap::new();
        let mut open = groups.to_vec();
        // The second attempt is for the groups whose coordinator has changed.
        for _ in 0..2 {
            let mut waiting = self.by_coordinator(&open).await;
            while !waiting.is_empty() {
                answers.extend(self.ask_each_coordinator(&mut waiting, question).await);
            }
            open.retain(|group| !answers.contains_key(*group));
            open.iter().for_each(|group| self.forget_coordinator(Kind::Group, group));
        }
        answers
    }

    /// Sends one request to each coordinator in `waiting`, and removes the groups that were asked about. A
    /// coordinator that does not respond loses all its groups.
    async fn ask_each_coordinator<R: Request, T>(
        &mut self,
        waiting: &mut BTreeMap<i32, Vec<&str>>,
        question: &Question<'_, R, T>,
    ) -> Vec<(String, T)> {
        let asked = waiting.iter_mut().map(|(broker, groups)| {
            (*broker, groups.split_off(groups.len().saturating_sub(question.groups_max)))
        });
        let asked: BTreeMap<i32, Vec<&str>> = asked.collect();
        let requests = asked.iter().map(|(broker, groups)| (*broker, (question.request)(groups)));

        let mut answers = Vec::new();
        for (broker, response) in self.poll_brokers(requests.collect()).await {
            match response.ok().zip(asked.get(&broker)) {
                Some((response, groups)) => answers.extend((question.answers)(groups, response)),
                None => drop(waiting.remove(&broker)),
            }
        }
        waiting.retain(|_, groups| !groups.is_empty());
        answers
    }

    /// Sorts `groups` by their coordinators. It leaves out the groups whose coordinator cannot be found.
    async fn by_coordinator<'g>(&mut self, groups: &[&'g str]) -> BTreeMap<i32, Vec<&'g str>> {
        let is_unknown = |group: &&str| self.known_coordinator(Kind::Group, group).is_none();
        let unknown: Vec<&str> = groups.iter().copied().filter(is_unknown).collect();
        if !unknown.is_empty() {
            let _ = self.find_coordinators(&unknown).await;
        }

        let mut sorted: BTreeMap<i32, Vec<&str>> = BTreeMap::new();
        for group in groups {
            if let Some(broker) = self.known_coordinator(Kind::Group, group) {
                sorted.entry(broker).or_default().push(group);
            }
        }
        sorted
    }

    async fn find_coordinators(&mut self, groups: &[&str]) -> Outcome {
        if self.first.version_of::<FindCoordinatorRequest>()? < FIRST_VERSION_WITH_KEYS {
            return Ok(());
        }

        // This gets the addresses of the coordinators, and replaces a connection whose broker has gone.
        self.brokers().await?;
        for groups in groups.chunks(KEYS_PER_REQUEST) {
            let keys = groups.iter().map(|group| text(group)).collect();
            let response = self.ask(&FindCoordinatorRequest::default().with_coordinator_keys(keys)).await?;
            for found in response.coordinators.iter().filter(|found| found.error_code == 0) {
                self.note_coordinator(Kind::Group, &found.key, found.node_id.0);
            }
        }
        Ok(())
    }
}
