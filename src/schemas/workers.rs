//! Threads for the work whose length the input decides, so that the caller's runtime goes on.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use ketcd_base::types::Clock;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Parsers and decoders are recursive. This is several times what their limits of depth need in a build
/// without optimisation.
const STACK_BYTES: usize = 32 << 20;

/// A thread begins no further input of one caller after this time. That lets other callers in, and bounds the
/// results that wait in memory.
const TURN: Duration = Duration::from_millis(5);

pub static PARSERS: Workers = Workers::new();
/// These are apart from the parsers, so that huge schemas do not delay the records of known ones.
pub static DECODERS: Workers = Workers::new();

/// At most two threads, which end when they are idle. Only the runtime's pool for blocking work is used.
pub struct Workers(LazyLock<io::Result<Runtime>>);

impl Workers {
    const fn new() -> Self {
        Self(LazyLock::new(|| {
            let mut builder = Builder::new_current_thread();
            builder
                .thread_name("ketcd-schemas")
                .thread_stack_size(STACK_BYTES)
                .max_blocking_threads(2)
                .build()
        }))
    }

    /// A panic of `work` is an error. Work that has not begun is dropped with its caller.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let runtime = self.0.as_ref().map_err(ToString::to_string)?;
        let task = runtime.spawn_blocking(|| contained(work));
        AbortOnDropHandle::new(task).await.map_err(|error| error.to_string())?
    }

    /// Yields the result of `work` for each input, in order. The inputs share their hand-overs to a thread,
    /// but an error or a panic affects only its own input.
    pub fn run_each<I: Send + 'static, T: Send + 'static>(
        &self,
        inputs: Vec<I>,
        work: impl Fn(I) -> anyhow::Result<T> + Clone + Send + 'static,
    ) -> impl Stream<Item = Result<T, String>> {
        let turns = stream::unfold((inputs.into_iter(), work), move |(mut left, work)| async move {
            let count = Some(left.len()).filter(|count| *count > 0)?;
            let same = work.clone();
            let (results, left) = match self.run(move || Ok((take_turn(&mut left, same), left))).await {
                Ok(turn) => turn,
                Err(why) => ((0..count).map(|_| Err(why.clone())).collect(), Vec::new().into_iter()),
            };
            Some((results, (left, work)))
        });
        turns.flat_map(stream::iter)
    }
}

/// Works on at least one input, and on more until the [`TURN`] is over.
fn take_turn<I, T>(
    inputs: impl Iterator<Item = I>,
    work: impl Fn(I) -> anyhow::Result<T>,
) -> Vec<Result<T, String>> {
    let clock = Clock::system();
    let ends = clock.moment() + TURN;
    let mut results = Vec::new();
    for input in inputs {
        results.push(contained(|| work(input)));
        if clock.moment() >= ends {
            break;
        }
    }
    results
}

/// Turns an error or a panic of `work` into a short reason.
fn contained<T>(work: impl FnOnce() -> anyhow::Result<T>) -> Result<T, String> {
    let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        anyhow::bail!("a library has panicked: {}", message.unwrap_or_default())
    });
    result.map_err(|error| super::short(&reason(&error)))
}

/// The error after its contexts. Some errors of the libraries have the text of their source already.
fn reason(error: &anyhow::Error) -> String {
    let mut parts: Vec<String> = error.chain().map(ToString::to_string).collect();
    parts.dedup_by(|source, outer| source.contains(' ') && outer.contains(source.as_str()));
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_input_has_its_own_result_across_turns_and_panics() {
        let work = |number: u32| {
            assert!(number != 1, "one");
            anyhow::ensure!(number != 2, "two");
            // This input uses up its turn.
            let ends = Clock::system().moment() + TURN;
            while number == 3 && Clock::system().moment() <= ends {}
            Ok(number)
        };
        let results: Vec<_> = DECODERS.run_each(Vec::from_iter(0..5), work).collect().await;
        let refused = |why: &str| Err(why.to_owned());
        assert_eq!(results, [Ok(0), refused("a library has panicked: one"), refused("two"), Ok(3), Ok(4)]);
    }
}
