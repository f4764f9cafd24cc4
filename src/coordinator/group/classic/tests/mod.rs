//! Large groups, and random sequences of events ([`model`]). Scenarios of single groups are in
//! `group/tests/transcripts/classic`.

mod clients;
mod model;

use std::collections::BTreeSet;

use ketcd_base::types::{LeaderEpoch, Moment};
use ketcd_config::GroupConfig;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;

use super::{ClassicGroup, Phase, Waiting};
use crate::group::StandaloneShard;
use crate::group::command::{
    Command, JoinGroup, LeaveGroup, MemberIdentity, Name, Protocol, Response, SyncGroup,
};
use crate::group::context::{CoordinatorResult, Now, Ticket};
use crate::group::shard::Group;
use crate::group::timers::TimerKey;

/// Number of members that a misbehaving client may create.
const CROWD: u64 = 50_000;

/// A shard and its members.
struct Crowd {
    shard: StandaloneShard,
    settings: GroupConfig,
    now: Now,
    tickets: u64,
}

impl Crowd {
    fn new(settings: GroupConfig) -> Self {
        let mut shard = StandaloneShard::default();
        shard.loaded(Now::default(), &settings, &ClusterImage::default());
        Self { shard, settings, now: Now::default(), tickets: 0 }
    }

    fn ask(&mut self, command: Command) -> Vec<Response> {
        self.tickets += 1;
        let image = ClusterImage::default();
        let result = self.shard.step(self.now, &self.settings, &image, Ticket(self.tickets), command);
        result.responses.into_iter().map(|(_, response)| response).collect()
    }

    fn at(&mut self, ms: i64) -> CoordinatorResult {
        self.now = Now { wall_ms: ms, moment: Moment::BOOT.plus_ms(ms), uncertainty_ms: 0 };
        self.shard.tick(self.now, &self.settings, &ClusterImage::default())
    }

    fn joins(&mut self, number: u64, must_know_member: bool) -> Vec<Response> {
        self.ask(Command::Join(JoinGroup {
            group: "g".into(),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata: Vec::from(*b"\0\0\0\0\0\0").into() }],
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            fresh_member: format!("m-{number}").into(),
            must_know_member,
            ..JoinGroup::default()
        }))
    }

    fn group(&self) -> &ClassicGroup {
        match self.shard.groups().get("g") {
            Some(Group::Classic(group)) => group,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn group_of_50000_members_forms_a_generation_and_leaves() {
    let mut crowd = Crowd::new(GroupConfig::default());
    for number in 0..CROWD {
        assert!(crowd.joins(number, false).is_empty(), "the first wait is over");
    }
    let mut responses = crowd.at(3_000).responses;
    assert_eq!(responses.len() as u64, CROWD, "all members receive the generation");
    let leaders: usize = responses
        .iter()
        .map(|(_, a)| matches!(a, Response::Join(j) if !j.members.is_empty()))
        .map(usize::from)
        .sum();
    assert_eq!(leaders, 1, "only the leader receives the members");

    let members: Vec<Name> = crowd.group().members.keys().cloned().collect();
    let leader = crowd.group().leader.clone().unwrap();
    responses.clear();
    let mut synced = 0;
    for member in members.iter().filter(|member| **member != leader).chain([&leader]) {
        let assignments = members.iter().map(|member| (member.clone(), member.as_bytes().to_vec().into()));
        let assignments = if *member == leader { assignments.collect() } else { Vec::new() };
        let sync = SyncGroup {
            group: "g".into(),
            generation: 1,
            member: member.clone(),
            assignments,
            ..SyncGroup::default()
        };
        synced += crowd.ask(Command::Sync(sync)).len() as u64;
    }
    assert_eq!(synced, CROWD);

    for member in members {
        let leaver = MemberIdentity { member, ..MemberIdentity::default() };
        let response = crowd.ask(Command::Leave(LeaveGroup {
            group: "g".into(),
            members: vec![leaver],
            ..LeaveGroup::default()
        }));
        assert!(matches!(&response[..], [Response::Leave(left)] if left.members[0].error == ErrorCode::None));
    }
    assert_eq!(crowd.group().phase, Phase::Empty);
    assert_eq!(crowd.shard.timers().iter().count(), 1, "only the deadline for expired offsets is left");
}

#[test]
fn joins_refused_by_a_full_group_use_no_memory() {
    let settings = GroupConfig { max_size: 100, ..GroupConfig::default() };
    let mut crowd = Crowd::new(settings);
    let refused = |responses: &[Response]| match responses {
        [Response::Join(joined)] => joined.error == ErrorCode::GroupMaxSizeReached,
        _ => false,
    };
    for number in 0..CROWD {
        let responses = crowd.joins(number, number.is_multiple_of(2));
        assert_eq!(refused(&responses), number >= 200, "{number}");
    }
    let group = crowd.group();
    assert_eq!((group.members.len(), group.pending.len()), (100, 100));
    assert_eq!(
        crowd.shard.timers().iter().count(),
        100 + 100 + 2,
        "sessions, unused ids, the join phase, expired offsets"
    );
}

#[test]
fn group_that_changes_its_kind_leaves_no_deadlines() {
    let mut crowd = Crowd::new(GroupConfig::default());
    crowd.joins(1, false);
    crowd.joins(2, true);
    let mut timers = crate::runtime::Timers::default();
    for (key, at_ms) in crowd.shard.timers().iter() {
        timers.set(key.clone(), at_ms);
    }
    let mut result = CoordinatorResult::default();
    let mut group = ClassicGroup::new("g".into(), Now::default());
    group.add("m-1".into(), super::Member { waiting: Waiting::Join(Ticket(1)), ..super::Member::default() });
    group.pending.insert("m-2".into());
    let mut context = crate::group::context::Context {
        now: Now::default(),
        epoch: LeaderEpoch(1),
        load_id: 1,
        batch_bytes_max: usize::MAX,
        settings: &GroupConfig::default(),
        image: &ClusterImage::default(),
        timers: &mut timers,
        result: &mut result,
    };
    group.abandon(&mut context, ErrorCode::RebalanceInProgress);
    assert_eq!(timers.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>(), [TimerKey::Expiry]);
    assert!(matches!(
        &result.responses[..],
        [(Ticket(1), Response::Join(joined))] if joined.error == ErrorCode::RebalanceInProgress
    ));
}

impl ClassicGroup {
    /// Invariants that hold after each step.
    fn assert_consistent(&self) {
        let waiting =
            |wanted: fn(&Waiting) -> bool| self.members.values().filter(|m| wanted(&m.waiting)).count();
        assert_eq!(self.awaiting_join, waiting(|w| matches!(w, Waiting::Join(_))), "joins are counted");
        let joins_wait_only_while_members_join =
            self.awaiting_join == 0 || matches!(self.phase, Phase::Preparing { .. });
        assert!(joins_wait_only_while_members_join, "{:?}", self.phase);
        let syncs = waiting(|w| matches!(w, Waiting::Sync(_)));
        assert!(syncs == 0 || matches!(self.phase, Phase::Completing { .. }), "{:?}", self.phase);
        match &self.leader {
            Some(leader) => assert!(self.members.contains_key(leader), "the leader is a member"),
            None => assert!(self.members.is_empty(), "members without a leader"),
        }
        if self.phase == Phase::Empty {
            assert!(self.members.is_empty());
        }
        if let Phase::Completing { unsynced } | Phase::Stable { unsynced } = &self.phase {
            assert!(!self.members.is_empty());
            assert!(unsynced.iter().all(|member| self.members.contains_key(member)));
        }
        assert!(self.pending.iter().all(|member| !self.members.contains_key(member)));
        let statics: BTreeSet<(&Name, &Name)> = self.static_members.iter().collect();
        let known =
            self.members.iter().filter_map(|(id, member)| Some((member.instance.as_ref()?, id))).collect();
        assert_eq!(statics, known, "instance ids are of members");
        let mut recounted = Self::new(self.group.clone(), Now::default());
        for member in self.members.values() {
            recounted.count_protocols(member, true);
        }
        assert_eq!(self.supported, recounted.supported, "protocols are counted");
        if !self.members.is_empty() {
            assert!(self.select_protocol().is_some(), "no common protocol");
        }
    }
}
