//! Threads for the work whose length the input decides, so that the caller's runtime goes on.

use std::io;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Parsers and decoders are recursive. This is several times what their limits of depth need in a build
/// without optimisation.
const STACK_BYTES: usize = 32 << 20;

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
        let task = runtime.spawn_blocking(|| work().map_err(|error| super::short(&reason(&error))));
        AbortOnDropHandle::new(task).await.map_err(|error| super::short(&error.to_string()))?
    }
}

/// The error after its contexts. Some errors of the libraries have the text of their source already.
fn reason(error: &anyhow::Error) -> String {
    let mut parts: Vec<String> = error.chain().map(ToString::to_string).collect();
    parts.dedup_by(|source, outer| source.contains(' ') && outer.contains(source.as_str()));
    parts.join(": ")
}
