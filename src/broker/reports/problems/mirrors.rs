//! Reports the mirrors with partitions that are no longer copied. One broker reports them for the cluster.

use ketcd_base::types::words::count;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::image::{ClusterImage, TopicImage};

use crate::reports::Reports;

/// The most mirrors that the problem names.
const MIRRORS_NAMED_MAX: usize = 5;

pub(in crate::reports) fn has_stopped_partitions(image: &ClusterImage, topic: &TopicImage) -> bool {
    !topic.deleting && image.mirror(topic.id).is_some_and(|mark| !mark.stopped.is_empty())
}

impl Reports {
    /// The problem has the cause and the repair for only one partition, so that its size is bounded.
    pub(super) fn stopped_mirrors(&self) -> Option<Problem> {
        let image = self.cx.image();
        if image.brokers.keys().next() != Some(&self.cx.id()) {
            return None;
        }

        let mut selection = self.stopped_mirrors.lock();
        let with_marks =
            selection.of(&image).filter_map(|topic| Some((&topic.name, image.mirror(topic.id)?)));
        let mut mirrors: Vec<_> = with_marks.collect();
        mirrors.sort_unstable_by_key(|(name, _)| *name);

        let (first, mark) = mirrors.first()?;
        let (partition, stop) = mark.stopped.first_key_value()?;
        let partitions = mirrors.iter().map(|(_, mark)| mark.stopped.len()).sum();
        let mut names: Vec<_> =
            mirrors.iter().take(MIRRORS_NAMED_MAX).map(|(name, _)| name.as_str()).collect();
        if mirrors.len() > names.len() {
            names.push("...");
        }

        let problem = Message {
            fact: &format!(
                "the copy has stopped in {} of {} ({}). In {first}-{partition}, {stop}",
                count(partitions, "partition"),
                count(mirrors.len(), "mirror"),
                names.join(", ")
            ),
            consequence: "a stopped partition gets no more records; `ketcd topic describe` shows the cause \
                for each",
            repair: &stop.repair(first.as_str()),
        }
        .of(ProblemKind::MirrorStopped, partitions);
        Some(problem)
    }
}
