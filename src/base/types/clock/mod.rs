//! The only module that reads the system clocks.
//!
//! Deadlines and ages are measured in [`Moment`]s. That clock never goes back, and includes the time in which
//! the machine sleeps (CLOCK_BOOTTIME), so a lease has expired after a suspend. Only code that sets a timer
//! of tokio uses tokio's `Instant`, whose clock stops during that sleep.
//!
//! One wall clock is no evidence of an age (rule S15). What can expire is stamped with [`Clock::latest_ms`],
//! and expires by [`Clock::earliest_ms`]. Both are [`Clock::now_ms`] while the clocks of the brokers agree.

mod agreement;
mod moment;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustix::time::ClockId;

use self::agreement::Agreement;
pub use self::agreement::{JUMP_COUNTS_AFTER, are_equal};
pub use self::moment::{AtomicMoment, Moment};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
const SINCE_BOOT: ClockId = ClockId::Boottime;
/// On macOS this clock includes sleep.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// Milliseconds since the Unix epoch, as Kafka's timestamps.
pub type Millis = i64;

/// The time at the end of a broker's run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastRun {
    pub accepted: Millis,
    /// The time after a jump that did not count yet. Without one, it is the accepted time.
    pub jumped_to: Millis,
}

impl LastRun {
    pub const fn at(ms: Millis) -> Self {
        Self { accepted: ms, jumped_to: ms }
    }

    fn map(self, convert: impl Fn(Millis) -> Millis) -> Self {
        Self { accepted: convert(self.accepted), jumped_to: convert(self.jumped_to) }
    }

    pub fn encode(self) -> Vec<u8> {
        [self.accepted, self.jumped_to].map(Millis::to_be_bytes).concat()
    }

    /// Reads what [`Self::encode`] has written. A file of release 0.5.0 has only the first number.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut times = bytes.as_chunks().0.iter().copied().map(Millis::from_be_bytes);
        let accepted = times.next()?;
        Some(Self { accepted, jumped_to: times.next().unwrap_or(accepted) })
    }
}

/// The system clock, or a clock that a test advances. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Clock(Source);

#[derive(Debug, Clone, Default)]
enum Source {
    #[default]
    System,
    Broker(Arc<AgreedTime>),
    Manual(Arc<AtomicI64>),
}

/// An [`Agreement`], and copies of its results that appends read without a lock.
#[derive(Debug)]
struct AgreedTime {
    agreement: Mutex<Agreement>,
    earliest: AtomicI64,
    latest: AtomicI64,
}

impl Clock {
    /// The system's clocks.
    pub const fn system() -> Self {
        Self(Source::System)
    }

    /// The system's clocks, for a broker that calls [`Clock::compare`] every few seconds.
    pub fn of_broker() -> Self {
        let own = Self::system().own_boot_ms();
        let agreement = Agreement::new(own, Self::system().moment());
        Self(Source::Broker(Arc::new(AgreedTime {
            agreement: Mutex::new(agreement),
            earliest: agreement.earliest().into(),
            latest: agreement.latest().into(),
        })))
    }

    /// A clock that stays at `now_ms` until [`Clock::advance`].
    pub fn manual(now_ms: Millis) -> Self {
        Self(Source::Manual(Arc::new(AtomicI64::new(now_ms))))
    }

    /// The wall clock of this machine. It may jump in both directions.
    #[allow(clippy::disallowed_methods, reason = "through libc, where tests can shift it")]
    pub fn now_ms(&self) -> Millis {
        match &self.0 {
            Source::System | Source::Broker(_) => {
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                Millis::try_from(now.as_millis()).unwrap_or(Millis::MAX)
            }
            Source::Manual(now) => now.load(Ordering::Relaxed),
        }
    }

    /// The earliest time that it may be.
    pub fn earliest_ms(&self) -> Millis {
        self.agreed_ms(|time| time.earliest.load(Ordering::Relaxed))
    }

    /// The latest time that it may be.
    pub fn latest_ms(&self) -> Millis {
        self.agreed_ms(|time| time.latest.load(Ordering::Relaxed))
    }

    /// The timestamp for records of a topic with `LogAppendTime`. It is this machine's clock, unless the
    /// other brokers contradict that.
    pub fn log_append_time_ms(&self) -> Millis {
        let own = self.now_ms();
        let Source::Broker(time) = &self.0 else { return own };

        let uptime_ms = self.moment().ms_since_boot();
        let own_boot_ms = own.saturating_sub(uptime_ms);
        let is_agreed = |boot_ms: &AtomicI64| are_equal(own_boot_ms, boot_ms.load(Ordering::Relaxed));
        // Appends take no lock while the clocks agree.
        if is_agreed(&time.earliest) && is_agreed(&time.latest) {
            return own;
        }

        time.agreement.lock().log_append_time(own_boot_ms, self.moment()).saturating_add(uptime_ms)
    }

    /// The time to store for [`Clock::resume`].
    pub fn last_run(&self) -> LastRun {
        let Source::Broker(time) = &self.0 else {
            return LastRun::at(self.now_ms());
        };
        let at_boot = time.agreement.lock().last_run();
        at_boot.map(|boot_ms| self.agreed_ms(|_| boot_ms))
    }

    fn agreed_ms(&self, boot_ms: impl FnOnce(&AgreedTime) -> Millis) -> Millis {
        let own = self.now_ms();
        let Source::Broker(time) = &self.0 else { return own };

        let agreed = boot_ms(time).saturating_add(self.moment().ms_since_boot());
        if are_equal(own, agreed) { own } else { agreed }
    }

    /// When this machine booted, by a wall clock that shows `now_ms`.
    pub fn boot_ms(&self, now_ms: Millis) -> Millis {
        now_ms.saturating_sub(self.moment().ms_since_boot())
    }

    pub fn own_boot_ms(&self) -> Millis {
        self.boot_ms(self.now_ms())
    }

    /// Compares this machine's wall clock with its past, and with the `others`, each as its
    /// [`Clock::boot_ms`].
    pub fn compare(&self, others: impl IntoIterator<Item = Millis>, is_only_broker: bool) {
        let own = self.own_boot_ms();
        let clocks = others.into_iter().chain([own]).collect();
        self.change_agreement(|agreement| {
            agreement.observe_own(own, self.moment());
            agreement.observe(clocks, is_only_broker, self.moment());
        });
    }

    /// Continues after an earlier run.
    pub fn resume(&self, last: LastRun) {
        self.change_agreement(|agreement| agreement.resume(last.map(|ms| self.boot_ms(ms))));
    }

    /// Lets this broker's clock alone confirm a long pause between two runs, such as a night. Otherwise a
    /// second clock must agree. This is for the development mode, in which the broker has only a developer's
    /// records.
    pub fn trust_own_clock(&self) {
        self.change_agreement(|agreement| agreement.trusts_own_clock = true);
    }

    /// How long expiry still waits because the time has jumped.
    pub fn jump_counts_in(&self) -> Option<Duration> {
        let Source::Broker(time) = &self.0 else { return None };
        time.agreement.lock().jump_counts_in(self.moment())
    }

    fn change_agreement(&self, change: impl FnOnce(&mut Agreement)) {
        let Source::Broker(time) = &self.0 else { return };
        let mut agreement = time.agreement.lock();
        change(&mut agreement);

        time.earliest.store(agreement.earliest(), Ordering::Relaxed);
        time.latest.store(agreement.latest(), Ordering::Relaxed);
    }

    /// The monotonic clock. It never goes back, and includes the time in which the machine sleeps.
    pub fn moment(&self) -> Moment {
        match &self.0 {
            Source::System | Source::Broker(_) => {
                Moment::after_boot(rustix::time::clock_gettime(SINCE_BOOT).try_into().unwrap_or_default())
            }
            Source::Manual(now) => Moment::BOOT.plus_ms(now.load(Ordering::Relaxed)),
        }
    }

    /// The CPU time that the calling thread has used.
    pub fn cpu_time_of_thread() -> Duration {
        rustix::time::clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
    }

    /// Advances a manual clock. Has no effect on the system clock.
    pub fn advance(&self, by: Duration) {
        if let Source::Manual(now) = &self.0 {
            now.fetch_add(i64::try_from(by.as_millis()).unwrap_or(i64::MAX), Ordering::Relaxed);
        }
    }
}
