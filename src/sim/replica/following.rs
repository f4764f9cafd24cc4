//! The fetches of a replica that follows, and what it does with their responses.

use super::*;

/// How long a follower waits for an answer.
const FETCH_TIMEOUT: u64 = 350;
/// How long a follower waits after an error.
const FETCH_BACKOFF: u64 = 30;

impl Replica {
    /// Sends the next fetch if one is due.
    pub fn follow(&mut self, me: ReplicaEntry, context: &mut Context<'_>) {
        let now = context.now;
        let Role::Follower(following) = &mut self.role else { return };
        let waits = following.fetch.is_some_and(|(_, until)| until > now) || following.is_writing;
        if waits || following.next_at > now {
            return;
        }
        let id = context.id();
        let position = follower::position(&self.log);
        following.fetch = Some((id, now + FETCH_TIMEOUT));
        let fetch = Fetch {
            id,
            partition: self.partition,
            from: me,
            epoch: following.epoch,
            position,
            high_watermark: self.high_watermark,
        };
        context.send(following.leader, crate::message::Message::Fetch(fetch));
    }

    /// Handles the leader's answer to a fetch.
    pub fn on_fetched(&mut self, fetched: FetchResponse, context: &mut Context<'_>) {
        let now = context.now;
        let Role::Follower(following) = &mut self.role else { return };
        // rule F1: only answers of the current leader epoch count.
        if following.epoch != fetched.epoch && !mutated(Mutation::F1OtherEpoch) {
            return;
        }
        let awaited = following.fetch.is_some_and(|(id, _)| id == fetched.id);
        let other_epoch = following.epoch != fetched.epoch;
        if awaited {
            following.fetch = None;
            following.next_at = 0;
        } else if !other_epoch && !matches!(fetched.body, Body::Records { .. }) {
            // A late answer is ignored, unless it has records: the log checks those.
            return;
        }
        match fetched.body {
            Body::Error => following.next_at = now + FETCH_BACKOFF,
            Body::Diverging { epoch, end } => {
                let cut = follower::truncation(&self.log, self.high_watermark, (epoch, end));
                self.write(Write::Cut(cut), context);
            }
            Body::OutOfRange { start, end } => {
                match follower::out_of_range(follower::position(&self.log), start, end) {
                    OutOfRange::TruncateTo(to) => {
                        let cut = Truncation { to, below_high_watermark: to < self.high_watermark };
                        self.write(Write::Cut(cut), context);
                    }
                    OutOfRange::StartAt(_) | OutOfRange::Retry => following.next_at = now + FETCH_BACKOFF,
                }
            }
            Body::Records { base, records, high_watermark } => {
                let epoch = following.epoch;
                self.write(Write::Follow { epoch, batch: Batch { base, records, high_watermark } }, context);
            }
        }
    }

    /// Appends records from the leader of `epoch`, and takes its high watermark if this replica still follows
    /// it.
    pub(super) fn take(&mut self, epoch: LeaderEpoch, batch: Batch, context: &mut Context<'_>) {
        let Batch { base, records, high_watermark } = batch;
        // rule F5
        let mut last = self.log.stamps.last().copied().unwrap_or(-1);
        let ascending = records.iter().all(|(stamp, _)| {
            let fits = *stamp >= last && *stamp <= epoch.get();
            last = *stamp;
            fits
        });
        let contiguous = base == self.log.end();
        let known = records.is_empty() && base <= self.log.end();
        let fits = contiguous && ascending;
        if !fits && !known && !mutated(Mutation::F5Blind) {
            return;
        }
        for (stamp, value) in records {
            self.log.append(LeaderEpoch(stamp), value);
            context.stored(self.partition, self.log.values.len() - 1, value);
        }
        let follows = matches!(&self.role, Role::Follower(following) if following.epoch == epoch);
        if follows && base <= self.log.end() {
            // The high watermark never decreases.
            let received = follower::high_watermark(high_watermark, self.log.end());
            self.high_watermark = self.high_watermark.max(received);
            if let Role::Follower(following) = &mut self.role {
                following.agrees = true;
            }
        }
    }
}
