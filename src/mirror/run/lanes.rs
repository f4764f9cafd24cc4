//! Hands each job to the lane of its source broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::poll_fn;
use tokio::sync::mpsc;

use super::job::Job;
use super::lane::{self, Connector, LaneOptions};
use crate::clusters::Clusters;

/// The sum of the responses that all lanes ask for. Each lane holds about four times its part: two responses,
/// and the Produce request of one of them.
const FETCH_BYTES_TOTAL: i32 = 9 << 20;
const FETCH_BYTES_OF_LANE: std::ops::RangeInclusive<i32> = 1 << 20..=4 << 20;

pub struct Lanes {
    options: LaneOptions,
    /// By the address of the source's broker.
    inboxes: BTreeMap<String, mpsc::UnboundedSender<Arc<Job>>>,
    new_lanes: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
}

#[allow(
    clippy::disallowed_methods,
    reason = "the queues hold a lane for each broker, and a job for each partition"
)]
impl Lanes {
    /// Returns no lanes yet, and the future that runs all later ones.
    pub fn new(clusters: &Clusters) -> (Self, impl Future<Output = ()> + use<>) {
        let brokers = i32::try_from(clusters.source.metadata.brokers.len()).unwrap_or(i32::MAX).max(1);
        let (least, most) = FETCH_BYTES_OF_LANE.into_inner();
        let options = LaneOptions {
            source: Connector::of(&clusters.source),
            target: Connector::of(&clusters.target),
            fetch_bytes_max: (FETCH_BYTES_TOTAL / brokers).clamp(least, most),
            supervisor: Arc::default(),
        };

        let (new_lanes, mut started) = mpsc::unbounded_channel();
        let running =
            poll_fn(move |context| started.poll_recv(context)).for_each_concurrent(None, |lane| lane);
        (Self { options, inboxes: BTreeMap::new(), new_lanes }, running)
    }

    pub fn start(&mut self, job: Arc<Job>) {
        let inbox = self.inboxes.entry(job.route.source_address.clone()).or_insert_with_key(|address| {
            let (inbox, jobs) = mpsc::unbounded_channel();
            let _ = self.new_lanes.send(Box::pin(lane::run(address.clone(), self.options.clone(), jobs)));
            inbox
        });
        // A lane runs for as long as its inbox has a sender.
        let _ = inbox.send(job);
    }

    /// Lets the lanes of all other addresses end after their last job.
    pub fn keep_only<'a>(&mut self, addresses: impl Iterator<Item = &'a String> + Clone) {
        self.inboxes.retain(|address, _| addresses.clone().any(|kept| kept == address));
    }

    /// Waits until a lane has ended a job, but at most for `limit`.
    pub async fn wait_for_ended_job(&self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.options.supervisor.notified()).await;
    }
}
