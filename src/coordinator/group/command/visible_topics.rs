//! The topics that a client may describe.

use std::fmt;
use std::sync::Arc;

/// The default is all topics.
#[derive(Clone, Default)]
pub struct VisibleTopics(Option<Arc<IsVisible>>);

type IsVisible = dyn Fn(&str) -> bool + Send + Sync;

impl VisibleTopics {
    /// Those whose names `include` accepts.
    pub fn new(include: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(include)))
    }

    pub fn include(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|include| include(name))
    }
}

impl fmt::Debug for VisibleTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "some" } else { "all" })
    }
}
