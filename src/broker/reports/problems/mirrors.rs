//! Reports the mirrors that are no longer copied. One broker reports them for the cluster.

use ketcd_base::types::mirror::{MirrorMark, PAUSE_CAUSE, pause_repair};
use ketcd_base::types::words::count;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::image::{ClusterImage, TopicImage};

use crate::reports::Reports;

/// The most mirrors that a problem names.
const MIRRORS_NAMED_MAX: usize = 5;

/// Whether a topic is a mirror that is paused, or that has stopped partitions.
pub(in crate::reports) fn is_stopped_mirror(image: &ClusterImage, topic: &TopicImage) -> bool {
    let has_stops = image.mirror(topic.id).is_some_and(|mark| !mark.stopped.is_empty());
    !topic.deleting && (has_stops || image.is_paused_mirror(topic.id))
}

impl Reports {
    /// The problem has the cause and the repair for only one mirror, so that its size is bounded.
    pub(super) fn stopped_mirrors(&self) -> Option<Problem> {
        let image = self.cx.image();
        if image.brokers.keys().next() != Some(&self.cx.id()) {
            return None;
        }

        let mut selection = self.stopped_mirrors.lock();
        let with_marks = selection.of(&image).filter_map(|topic| Some((&**topic, image.mirror(topic.id)?)));
        let mut mirrors: Vec<_> = with_marks.collect();
        mirrors.sort_unstable_by_key(|(topic, _)| &topic.name);

        let paused = mirrors.iter().map(|(topic, _)| *topic).filter(|it| image.is_paused_mirror(it.id));
        of_pauses(&paused.collect::<Vec<_>>()).or_else(|| of_stops(&mirrors))
    }
}

fn of_pauses(mirrors: &[&TopicImage]) -> Option<Problem> {
    let first = &mirrors.first()?.name;
    let problem = Message {
        fact: &format!("the copy has paused in {}. For each, {PAUSE_CAUSE}", named(mirrors.iter().copied())),
        consequence: "a paused mirror gets no records and deletes none",
        repair: &pause_repair(first.as_str()),
    };
    Some(problem.of(ProblemKind::MirrorStopped, mirrors.iter().map(|topic| topic.partitions.len()).sum()))
}

fn of_stops(mirrors: &[(&TopicImage, &MirrorMark)]) -> Option<Problem> {
    let (TopicImage { name: first, .. }, mark) = mirrors.first()?;
    let (partition, stop) = mark.stopped.first_key_value()?;
    let partitions = mirrors.iter().map(|(_, mark)| mark.stopped.len()).sum();
    let problem = Message {
        fact: &format!(
            "the copy has stopped in {} of {}. In {first}-{partition}, {stop}",
            count(partitions, "partition"),
            named(mirrors.iter().map(|(topic, _)| *topic))
        ),
        consequence: "a stopped partition gets no more records; `ketcd topic describe` shows the cause for \
            each",
        repair: &stop.repair(first.as_str()),
    };
    Some(problem.of(ProblemKind::MirrorStopped, partitions))
}

/// Counts `mirrors`, and names the first ones.
fn named<'a>(mirrors: impl ExactSizeIterator<Item = &'a TopicImage>) -> String {
    let total = mirrors.len();
    let mut names: Vec<_> = mirrors.take(MIRRORS_NAMED_MAX).map(|topic| topic.name.as_str()).collect();
    if total > names.len() {
        names.push("...");
    }
    format!("{} ({})", count(total, "mirror"), names.join(", "))
}
