//! What the appends of a Produce request wait for. After this broker's lease has expired, other brokers may
//! already lead (rule L12).

use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_broker::context::BrokerContext;
use ketcd_client::reports::LinkReport;
use ketcd_config::OutageAcks;
use ketcd_protocol::messages::produce::ProduceRequest;
use ketcd_replication::{Acks, Partition};

use super::{ACKS_ALL, ACKS_LEADER, ACKS_NONE};

/// Clients without a timeout for acknowledgements send 0, but a replica still needs a moment to become
/// leader, or to fetch.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) struct RequestedAcks {
    acks: i16,
    timeout: Duration,
    /// Set while this broker may be deposed.
    outage: Option<OutageAcks>,
}

impl RequestedAcks {
    pub fn of(cx: &BrokerContext, request: &ProduceRequest) -> Self {
        Self {
            acks: request.acks,
            timeout: Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)),
            outage: cx.may_be_deposed().then(|| cx.broker_config().etcd.outage_acks1),
        }
    }

    pub const fn is_all(self) -> bool {
        self.acks == ACKS_ALL
    }

    #[inline]
    pub fn for_partition(self, cx: &BrokerContext, partition: &Partition) -> Acks {
        let acks = Acks {
            all_within: (self.acks == ACKS_ALL).then_some(self.timeout),
            role_timeout: self.timeout.clamp(TIMEOUT_MIN, Acks::ROLE_TIMEOUT_MAX),
            lease_over: self.outage.is_some_and(|outage| outage != OutageAcks::Serve),
        };
        if self.outage == Some(OutageAcks::Replicate) { self.replicated(acks, cx, partition) } else { acks }
    }

    /// Lets a write pass that the followers are likely to fetch. A wrong guess loses no acknowledged record.
    fn replicated(self, acks: Acks, cx: &BrokerContext, partition: &Partition) -> Acks {
        if !partition.has_min_isr() {
            return acks;
        }

        let followers = partition.in_sync_followers();
        let follows = |report: Option<LinkReport>| report.is_some_and(|report| report.is_sender_registered);
        // A follower with etcd is about to take over, and the producer would then write its records twice.
        let will_fetch = |id: &BrokerId| {
            let report = cx.links.recent_report_of(*id, cx.links.to(*id).extra_time());
            follows(report) && cx.links.has_just_lacked_etcd(*id)
        };

        match self.acks {
            // A refusal would lose the records for certain, so a follower counts until its link is broken.
            ACKS_NONE if followers.iter().all(|id| follows(cx.links.report_of(*id))) => {
                Acks { lease_over: false, ..acks }
            }
            ACKS_LEADER if followers.iter().all(will_fetch) => {
                acks.at_high_watermark(self.timeout.max(TIMEOUT_MIN))
            }
            _ => acks,
        }
    }
}
