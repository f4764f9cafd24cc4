//! The sessions of the web UI, and the rate limit for logins. It reads no clock: `now` is the time since the
//! start.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use ketcd_base::types::Moment;
use ketcd_security::Secret;
use ketcd_security::sasl::scram::{Hash, Verifier};

const LIFETIME: Duration = Duration::from_secs(3_600);
/// Above this the oldest session ends.
const SESSIONS_MAX: usize = 1_000;
/// The most failed logins within [`WINDOW`]: from one address, for one user, and in all.
const FAILURES_OF_ADDRESS: usize = 5;
const FAILURES_OF_USER: usize = 10;
const FAILURES_MAX: usize = 1_000;
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Session {
    pub id: Secret,
    pub user: String,
    /// The user's credential in etcd at the login.
    pub credential: Option<(Hash, Verifier)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    pub address: IpAddr,
    pub user: String,
    pub at: Moment,
}

#[derive(Debug, Default)]
pub struct Sessions {
    /// The sessions with their expiry times, the oldest first.
    open: VecDeque<(Session, Moment)>,
    /// The login attempts that have not succeeded.
    attempts: Vec<Attempt>,
}

impl Sessions {
    /// Whether a password may be checked. The attempt counts as failed from now on, so that concurrent
    /// attempts gain nothing.
    pub fn admits(&mut self, attempt: &Attempt) -> bool {
        self.attempts.retain(|earlier| earlier.at + WINDOW > attempt.at);
        let earlier = || self.attempts.iter();
        let is_admitted = earlier().filter(|it| it.address == attempt.address).count() < FAILURES_OF_ADDRESS
            && earlier().filter(|it| it.user == attempt.user).count() < FAILURES_OF_USER
            && self.attempts.len() < FAILURES_MAX;
        if is_admitted {
            self.attempts.push(attempt.clone());
        }
        is_admitted
    }

    /// The attempt has succeeded.
    pub fn begin(&mut self, attempt: &Attempt, session: Session) {
        if let Some(index) = self.attempts.iter().position(|it| it == attempt) {
            self.attempts.remove(index);
        }
        if self.open.len() == SESSIONS_MAX {
            self.open.pop_front();
        }
        self.open.push_back((session, attempt.at + LIFETIME));
    }

    pub fn get(&self, id: &Secret, now: Moment) -> Option<&Session> {
        self.open
            .iter()
            .find(|(session, end)| session.id.equals(id) && now < *end)
            .map(|(session, _)| session)
    }

    pub fn end(&mut self, id: &Secret) {
        self.open.retain(|(session, _)| !session.id.equals(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(host: u8, user: &str, second: u64) -> Attempt {
        Attempt { address: [10, 0, 0, host].into(), user: user.to_owned(), at: Moment::from_secs(second) }
    }

    fn session(id: &str) -> Session {
        Session { id: id.into(), user: "ann".to_owned(), credential: None }
    }

    #[test]
    fn address_waits_a_minute_after_five_failures() {
        let mut sessions = Sessions::default();
        assert!((0..5).all(|index| sessions.admits(&attempt(1, &format!("user-{index}"), 0))));
        assert!(!sessions.admits(&attempt(1, "ann", 59)));
        assert!(sessions.admits(&attempt(2, "ann", 59)));
        assert!(sessions.admits(&attempt(1, "ann", 60)));
    }

    #[test]
    fn many_addresses_get_ten_attempts_for_one_user() {
        let mut sessions = Sessions::default();
        assert_eq!((0..50).filter(|host| sessions.admits(&attempt(*host, "ann", 0))).count(), 10);
    }

    #[test]
    fn success_takes_back_only_its_own_attempt() {
        let mut sessions = Sessions::default();
        assert!((0..4).all(|_| sessions.admits(&attempt(1, "admin", 0))));
        for _ in 0..10 {
            assert!(sessions.admits(&attempt(1, "ann", 1)));
            sessions.begin(&attempt(1, "ann", 1), session("a"));
        }
        assert!(sessions.admits(&attempt(1, "admin", 2)) && !sessions.admits(&attempt(1, "admin", 2)));
    }

    #[test]
    fn session_ends_after_an_hour_or_with_a_logout() {
        let mut sessions = Sessions::default();
        sessions.begin(&attempt(1, "ann", 0), session("a"));
        sessions.begin(&attempt(1, "ann", 0), session("b"));
        sessions.end(&"b".into());
        let is_open = |id: &str, second| sessions.get(&id.into(), Moment::from_secs(second)).is_some();
        assert_eq!(
            [is_open("a", 3_599), is_open("a", 3_600), is_open("b", 0), is_open("", 0)],
            [true, false, false, false]
        );
    }
}
