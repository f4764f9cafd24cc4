//! A consumer group of real clients: finds its coordinator, and checks that the group makes progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd::client::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ketcd::client::messages::{FindCoordinatorRequest, GroupId, OffsetFetchRequest};
use ketcd::client::{BrokerConn, ClientError};
use ketcd::protocol::error::ErrorCode;

use super::TOPIC;
use super::agent::{Agent, Family};
use super::history::{History, Op, State};
use super::leaders::Leaders;
use crate::client::{code, named, text};
use crate::{Cluster, Wait, eventually};

const GROUP: &str = "g";
/// Partitions of the topic that the group reads.
pub const PARTITIONS: i32 = 4;
/// How long a broker may take to answer before the next one is asked.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const FIND_COORDINATOR_VERSION: i16 = 4;
/// The last version that identifies topics by name.
const OFFSET_FETCH_VERSION: i16 = 9;

/// Starts two members. Fails if the client program cannot run.
pub fn members(cluster: &Cluster, history: &Arc<History>) -> Result<Vec<Agent>, String> {
    let bootstrap = cluster.bootstraps().join(",");
    let member = |name| Agent::start(Family::Librdkafka, &["group", &bootstrap, TOPIC, GROUP, name], history);
    ["1", "2"].into_iter().map(member).collect()
}

/// The coordinator of the group, from the first broker that returns one.
pub async fn coordinator(cluster: &Cluster) -> i32 {
    coordinator_of(cluster, Kind::Group, GROUP).await
}

/// What a coordinator is responsible for.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Group = 0,
    Transaction = 1,
}

/// The coordinator of a group or of a transactional id, from the first broker that returns one.
pub async fn coordinator_of(cluster: &Cluster, kind: Kind, name: &str) -> i32 {
    let wait = Wait::until(&format!("{kind:?} {name} has a coordinator"));
    loop {
        for bootstrap in cluster.bootstraps() {
            if let Ok(Some((id, _))) = find(&bootstrap, kind, name).await {
                return id;
            }
        }
        wait.again("").await;
    }
}

async fn find(bootstrap: &str, kind: Kind, name: &str) -> Result<Option<(i32, String)>, ClientError> {
    let mut peer = BrokerConn::connect(bootstrap, "groups", REQUEST_TIMEOUT).await?;
    let request =
        FindCoordinatorRequest::default().with_key_type(kind as i8).with_coordinator_keys(vec![text(name)]);
    let response = peer.call_at(&request, FIND_COORDINATOR_VERSION).await?;
    let found = &response.coordinators[0];
    let address = format!("{}:{}", found.host, found.port);
    Ok((code(found.error_code) == ErrorCode::None).then_some((found.node_id.0, address)))
}

/// Waits until each partition has a new acknowledged commit.
pub async fn commits_go_on(history: &History) {
    let newest = || {
        let mut newest = BTreeMap::new();
        for entry in history.entries() {
            if let Op::Commit { state: State::Ok, partition, offset } = entry.op {
                newest.insert(partition, offset);
            }
        }
        newest
    };
    let before = newest();
    eventually("the group commits in every partition", async || {
        let now = newest();
        let goes_on = (0..PARTITIONS).all(|p| now.get(&p) > before.get(&p));
        goes_on.then_some(()).ok_or_else(|| format!("{before:?}, then {now:?}: {:?}", history.errors()))
    })
    .await;
}

/// Waits until the group has committed the end of every partition.
pub async fn caught_up(bootstraps: Vec<String>, history: Arc<History>, leaders: Arc<Leaders>) {
    let wait = Wait::until("the group commits the end of every partition");
    let mut offsets = BTreeMap::new();
    loop {
        for bootstrap in &bootstraps {
            let Ok(Some((_, address))) = find(bootstrap, Kind::Group, GROUP).await else { continue };
            let Ok(Some(committed)) = committed(&address).await else { continue };
            offsets = committed;
            break;
        }
        let mut missing = false;
        for partition in 0..PARTITIONS {
            let end = leaders.latest(partition).await;
            missing |= end.is_none() || offsets.get(&partition) != end.as_ref();
        }
        if !missing {
            for (partition, offset) in offsets {
                history.note("g/admin", Op::Committed { partition, offset });
            }
            return;
        }
        leaders.refresh(Duration::from_millis(50)).await;
        wait.again(format!("{offsets:?}")).await;
    }
}

async fn committed(coordinator: &str) -> Result<Option<BTreeMap<i32, i64>>, ClientError> {
    let mut peer = BrokerConn::connect(coordinator, "groups", REQUEST_TIMEOUT).await?;
    let topic = OffsetFetchRequestTopics::default()
        .with_name(named(TOPIC))
        .with_partition_indexes((0..PARTITIONS).collect());
    let group =
        OffsetFetchRequestGroup::default().with_group_id(GroupId(text(GROUP))).with_topics(Some(vec![topic]));
    let request = OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(true);
    let response = peer.call_at(&request, OFFSET_FETCH_VERSION).await?;
    let group = &response.groups[0];
    if code(group.error_code) != ErrorCode::None {
        return Ok(None);
    }
    let partitions = &group.topics[0].partitions;
    let good = partitions.iter().all(|p| code(p.error_code) == ErrorCode::None);
    Ok(good.then(|| partitions.iter().map(|p| (p.partition_index, p.committed_offset)).collect()))
}
