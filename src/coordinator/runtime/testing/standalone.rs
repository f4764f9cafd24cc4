//! A shard without a runtime, for tests of its logic.

use std::ops::Deref;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, Moment};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::records::compression::Codec;

use crate::runtime::batches::{self, Replayed};
use crate::runtime::{Context, CoordinatorResult, Now, Shard, Ticket, Timers};

/// A shard and its deadlines. The test passes time, settings and image, and receives the turns.
pub struct StandaloneShard<S: Shard> {
    shard: S,
    timers: Timers<S::Timer>,
}

impl<S: Shard> Default for StandaloneShard<S> {
    fn default() -> Self {
        Self { shard: S::default(), timers: Timers::default() }
    }
}

impl<S: Shard> Deref for StandaloneShard<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.shard
    }
}

impl<S: Shard> StandaloneShard<S> {
    pub fn replay(&mut self, record: S::Record) {
        self.shard.replay(record, None);
    }

    /// Replays the batches of [`StandaloneShard::encode`].
    pub fn replay_batches(&mut self, log: &[Bytes]) {
        let mut replayed = Replayed::default();
        for batch in log {
            batches::replay(batch, &mut replayed, &mut self.shard);
        }
        assert_eq!((replayed.unknown, replayed.broken), (0, 0));
    }

    /// The batches that the runtime appends for a turn.
    pub fn encode(result: &CoordinatorResult<S>, now: Now) -> Vec<Bytes> {
        batches::encode(result, now.wall_ms, Codec::None, usize::MAX).expect("any size fits").into()
    }

    pub fn loaded(&mut self, now: Now, settings: &S::Settings, image: &ClusterImage) -> CoordinatorResult<S> {
        self.result(now, settings, image, S::loaded)
    }

    pub fn step(
        &mut self,
        now: Now,
        settings: &S::Settings,
        image: &ClusterImage,
        ticket: Ticket,
        command: S::Command,
    ) -> CoordinatorResult<S> {
        self.result(now, settings, image, |shard, context| shard.step(context, ticket, command))
    }

    pub fn tick(&mut self, now: Now, settings: &S::Settings, image: &ClusterImage) -> CoordinatorResult<S> {
        self.result(now, settings, image, S::tick)
    }

    pub fn image_changed(
        &mut self,
        now: Now,
        settings: &S::Settings,
        image: &ClusterImage,
    ) -> CoordinatorResult<S> {
        self.result(now, settings, image, S::image_changed)
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.timers.next()
    }

    pub fn timers(&self) -> &Timers<S::Timer> {
        &self.timers
    }

    fn result(
        &mut self,
        now: Now,
        settings: &S::Settings,
        image: &ClusterImage,
        step: impl FnOnce(&mut S, &mut Context<'_, S>),
    ) -> CoordinatorResult<S> {
        let mut result = CoordinatorResult::default();
        let timers = &mut self.timers;
        let batch_bytes_max = usize::MAX;
        let mut context: Context<'_, S> = Context {
            now,
            epoch: LeaderEpoch(1),
            load_id: 1,
            batch_bytes_max,
            settings,
            image,
            timers,
            result: &mut result,
        };
        step(&mut self.shard, &mut context);
        result
    }
}
