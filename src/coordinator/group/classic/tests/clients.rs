//! Model clients that follow the classic protocol until the test stops them.

use bytes::Bytes;
use ketcd_protocol::error::ErrorCode;

use crate::group::command::{
    Command, Heartbeat, JoinGroup, JoinGroupResponse, LeaveGroup, MemberIdentity, Name, Protocol, Response,
    SyncGroup,
};
use crate::group::context::Ticket;
use crate::group::tests::transcripts::world::subscription;

/// Session timeout of the members.
pub(super) const SESSION_MS: i32 = 10_000;

/// Rebalance timeout of the members.
pub(super) const REBALANCE_MS: i32 = 15_000;

/// The partitions that a leader distributes.
pub(super) const PARTITIONS: usize = 12;

/// The state of a client.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Doing {
    /// It has to join.
    Outside,
    /// It waits for the answer to its join.
    Joining(Ticket),
    /// It has joined and has to sync.
    Joined(JoinGroupResponse),
    /// It waits for the answer to its sync.
    Syncing(Ticket),
    /// It has its assignment, and sends heartbeats.
    Inside(Bytes),
    Stopped,
}

#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) number: usize,
    /// It has an instance id.
    pub(super) is_static: bool,
    /// It uses JoinGroup v4 or later.
    pub(super) is_new: bool,
    pub(super) member: Name,
    pub(super) generation: i32,
    /// Changes with its subscription.
    pub(super) topics: usize,
    pub(super) doing: Doing,
}

impl Client {
    pub(super) fn new(number: usize) -> Self {
        Self {
            number,
            is_static: number % 3 == 2,
            is_new: number.is_multiple_of(2),
            member: Name::default(),
            generation: -1,
            topics: 0,
            doing: Doing::Stopped,
        }
    }

    pub(super) fn instance(&self) -> Option<Name> {
        self.is_static.then(|| format!("i{}", self.number).into())
    }

    /// Starts the client without any state; also its member id is lost.
    pub(super) fn start(&mut self) {
        self.member = Name::default();
        self.generation = -1;
        self.doing = Doing::Outside;
    }

    /// Its next request; `None` while it waits or is stopped. `fresh` is the member id that the coordinator
    /// may assign.
    pub(super) fn next(&mut self, ticket: Ticket, fresh: Name) -> Option<Command> {
        match std::mem::replace(&mut self.doing, Doing::Stopped) {
            Doing::Outside => {
                self.doing = Doing::Joining(ticket);
                Some(Command::Join(self.join(fresh)))
            }
            Doing::Joined(joined) => {
                self.doing = Doing::Syncing(ticket);
                Some(Command::Sync(SyncGroup {
                    group: "g".into(),
                    generation: self.generation,
                    member: self.member.clone(),
                    instance: self.instance(),
                    assignments: assignments(&joined),
                    ..SyncGroup::default()
                }))
            }
            Doing::Inside(assignment) => {
                self.doing = Doing::Inside(assignment);
                Some(Command::Heartbeat(Heartbeat {
                    group: "g".into(),
                    generation: self.generation,
                    member: self.member.clone(),
                    instance: self.instance(),
                }))
            }
            waiting => {
                self.doing = waiting;
                None
            }
        }
    }

    fn join(&self, fresh_member: Name) -> JoinGroup {
        let topics = ["orders", "payments", "users"];
        let metadata = subscription(&topics[..self.topics % topics.len()]);
        JoinGroup {
            group: "g".into(),
            member: self.member.clone(),
            instance: self.instance(),
            protocol_type: "consumer".into(),
            // All members have one protocol in common and prefer it. After a change of coordinators only the
            // chosen protocol is known.
            protocols: [2, self.number % 2]
                .map(|name| Protocol { name: format!("p{name}").into(), metadata: metadata.clone() })
                .to_vec(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            fresh_member,
            must_know_member: self.is_new,
            can_skip_assignment: self.is_new,
            ..JoinGroup::default()
        }
    }

    pub(super) fn leaving(&self) -> Command {
        let leaver = MemberIdentity { member: self.member.clone(), instance: self.instance(), reason: None };
        Command::Leave(LeaveGroup { group: "g".into(), members: vec![leaver], ..LeaveGroup::default() })
    }

    /// Handles the answer to its last request. Answers to requests from before a restart must not be passed
    /// in.
    pub(super) fn answered(&mut self, response: &Response) {
        let error = match response {
            Response::Join(joined) if joined.error == ErrorCode::None => {
                self.member = joined.member.clone();
                self.generation = joined.generation;
                self.doing = Doing::Joined(joined.clone());
                return;
            }
            Response::Join(joined) => {
                if joined.error == ErrorCode::MemberIdRequired {
                    self.member = joined.member.clone();
                }
                joined.error
            }
            Response::Sync(synced) if synced.error == ErrorCode::None => {
                self.doing = Doing::Inside(synced.assignment.clone());
                return;
            }
            Response::Sync(synced) => synced.error,
            Response::Heartbeat(ErrorCode::None) => return,
            Response::Heartbeat(error) => *error,
            other => panic!("unexpected answer {other:?}"),
        };
        self.doing = Doing::Outside;
        match error {
            ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress => {}
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => self.start(),
            // Another client uses its instance id: it stops.
            ErrorCode::FencedInstanceId => self.doing = Doing::Stopped,
            other => panic!("a client that follows the protocol got {other:?}"),
        }
    }
}

/// The assignments that a leader sends: all partitions. Followers send none, nor does a leader with
/// `skip_assignment`.
fn assignments(joined: &JoinGroupResponse) -> Vec<(Name, Bytes)> {
    if joined.leader != joined.member || joined.skip_assignment {
        return Vec::new();
    }
    let member_count = joined.members.len();
    assert!(member_count > 0, "the answer to the leader contains the members");
    let share = |number: usize| {
        let own = (0..PARTITIONS).filter(|partition| partition % member_count == number);
        own.map(|partition| u8::try_from(partition).unwrap()).collect::<Vec<u8>>()
    };
    let members = joined.members.iter().enumerate();
    members.map(|(number, member)| (member.member.clone(), share(number).into())).collect()
}
