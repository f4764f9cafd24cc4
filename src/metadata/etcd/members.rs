//! The members of etcd: which of them are unhealthy, and how one rejoins after it has lost its data.

use etcd_client::{Client, Member};
use futures_util::future::join_all;

use super::call_error::CallError;
use super::client::Connector;
use super::maintenance::or_refusal;
use crate::error::MetadataError;
use crate::options::ConnectionOptions;

/// A member is behind if it has not applied this many entries that another one had before.
const ENTRIES_BEHIND_MAX: u64 = 1_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberFaults {
    /// A sentence about each member that is missing, learning or behind.
    pub weak: Vec<String>,
    /// The configured endpoints whose members were replaced by ones at other addresses.
    pub outdated_endpoints: Vec<String>,
}

/// A connection to each configured endpoint. The addresses that members advertise may be unreachable from
/// here.
pub struct Members(Vec<(String, Connector)>);

impl Members {
    pub fn new(options: &ConnectionOptions) -> Result<Self, MetadataError> {
        Ok(Self::of(&Connector::new(options.clone())?))
    }

    /// The members at the endpoints of `connector`, with its login.
    pub(crate) fn of(connector: &Connector) -> Self {
        let connect = |endpoint: &String| (endpoint.clone(), connector.only_to(endpoint));
        Self(connector.endpoints().iter().map(connect).collect())
    }

    /// `working` reaches any member that works.
    pub(super) async fn faults(&self, working: &Connector) -> Result<MemberFaults, CallError> {
        let listed = or_refusal(working.members().await)?.unwrap_or_default();
        let applied = or_refusal(working.applied_index().await)?.unwrap_or_default();
        let asked = self
            .0
            .iter()
            .map(|(endpoint, connector)| async move { (endpoint, connector.applied_index().await) });
        let responses = join_all(asked).await;

        // Behind a proxy, or under other names than their own, members cannot be told by their addresses.
        let is_listed = |endpoint: &str| listed.iter().any(|member| advertises(member, endpoint));
        let is_list_complete = listed.len() >= responses.len()
            && responses.iter().all(|(endpoint, index)| index.is_err() || is_listed(endpoint));

        let mut faults = MemberFaults {
            weak: listed.iter().filter_map(without_vote).collect(),
            ..MemberFaults::default()
        };
        let are_all_started = faults.weak.is_empty();
        for (endpoint, index) in responses {
            let Some(fault) = fault(applied, index) else { continue };
            if is_list_complete && are_all_started && !is_listed(endpoint) {
                faults.outdated_endpoints.push(endpoint.clone());
            } else {
                faults.weak.push(format!("the member of etcd at {endpoint} {fault}"));
            }
        }
        Ok(faults)
    }
}

fn advertises(member: &Member, endpoint: &str) -> bool {
    let address = |url: &str| url.trim_end_matches('/').rsplit('/').next().map(str::to_lowercase);
    member.client_urls().iter().any(|url| address(url) == address(endpoint))
}

fn without_vote(member: &Member) -> Option<String> {
    let state = match (member.client_urls().is_empty(), member.is_learner()) {
        (true, _) => "was added and has not started",
        (false, true) => "is a learner, and does not vote before etcdctl member promote",
        (false, false) => return None,
    };
    Some(format!("the member {:x} of etcd ({}) {state}", member.id(), member.peer_urls().join(",")))
}

/// What is wrong with a member that has applied the entries up to `index`, after another one had those up to
/// `applied`.
fn fault(applied: u64, index: Result<u64, CallError>) -> Option<String> {
    match index.map(|index| applied.saturating_sub(index)) {
        Ok(behind) => (behind > ENTRIES_BEHIND_MAX).then(|| format!("is {behind} entries behind")),
        // A member that refuses its status to this user is running.
        Err(CallError::Operator(_)) => None,
        Err(error) => Some(format!("does not respond ({error})")),
    }
}

impl Connector {
    async fn members(&self) -> Result<Vec<Member>, CallError> {
        self.query(|mut client: Client| async move { Ok(client.member_list().await?.members().to_vec()) })
            .await
    }

    async fn applied_index(&self) -> Result<u64, CallError> {
        self.query(|mut client: Client| async move { Ok(client.status().await?.raft_applied_index()) }).await
    }
}

/// etcd's `initial-cluster-state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialState {
    New,
    Existing,
}

impl Members {
    /// Whether a working cluster still waits for the first start of this member.
    pub async fn has_never_met(&self, peer_url: &str) -> bool {
        let lists = join_all(self.0.iter().map(|(_, connector)| connector.members())).await;
        let own: Vec<_> =
            lists.iter().flatten().flatten().filter(|member| member.peer_urls() == [peer_url]).collect();
        !own.is_empty()
            && own.iter().all(|member| member.client_urls().is_empty() && !member.name().is_empty())
    }

    /// Prepares the cluster for a member without data. If that member ran before, it is removed and added
    /// again: under its old id it could contradict its earlier votes. `has_started`: it has a log without
    /// entries of a leader, which is discarded if the cluster exists.
    pub async fn admit(&self, peer_url: &str, has_started: bool) -> Result<InitialState, MetadataError> {
        let asked =
            self.0.iter().map(|(_, connector)| async move { Ok((connector, connector.members().await?)) });
        let mut responses: Vec<Result<_, CallError>> = join_all(asked).await;
        responses.retain(|response| !response.as_ref().is_err_and(CallError::is_unresponsive));
        responses.sort_by_key(Result::is_err);
        // All members seem to begin now. If that is wrong, etcd refuses to start only if a peer responds and
        // knows its first id. Otherwise it writes a log with which it can never join, and `has_started`
        // repairs that at the next start.
        let Some(response) = responses.into_iter().next() else { return Ok(InitialState::New) };
        let (connector, members) = response.map_err(|error| error.about("the list of etcd's members"))?;
        match members.iter().find(|member| member.peer_urls().iter().any(|url| url == peer_url)) {
            // Only `member add` makes one without a name.
            Some(added) if added.name().is_empty() && !has_started => return Ok(InitialState::Existing),
            Some(late) if !late.name().is_empty() && late.client_urls().is_empty() => {
                return Ok(InitialState::New);
            }
            Some(lost) => {
                let id = lost.id();
                let removed =
                    connector.call(|mut client: Client| async move { client.member_remove(id).await });
                removed.await.map_err(|error| error.about("the removal of the old member"))?;
            }
            None => {}
        }
        let added = connector.call(|mut client: Client| {
            let urls = [peer_url.to_owned()];
            async move { client.member_add(urls, None).await }
        });
        added.await.map_err(|error| error.about("the addition of the member"))?;
        Ok(InitialState::Existing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_behind_only_by_many_entries() {
        assert_eq!(fault(5_000, Ok(4_500)), None);
        assert_eq!(fault(5_000, Ok(6_500)), None);
        assert_eq!(fault(5_000, Ok(3_000)).unwrap(), "is 2000 entries behind");
    }

    #[test]
    fn member_that_refuses_its_status_is_not_weak() {
        assert_eq!(fault(5_000, Err(CallError::Operator("permission denied".to_owned()))), None);
    }
}
