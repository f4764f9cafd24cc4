//! The two decisions that only an operator can make about a mirror: `ketcd mirror resume` and `ketcd mirror
//! acknowledge`.

use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::mirror::MirrorChange;
use ketcd_operations::prelude::*;

use crate::clusters::TargetTopics;

/// The lost offsets of one partition that an operator has acknowledged.
#[derive(Debug)]
pub struct Acknowledged {
    pub topic: String,
    pub partition: i32,
    pub offsets: Vec<Range<i64>>,
}

/// Lets the paused mirrors among those with these `names`, or among all, go on. Returns their names.
pub fn resume<'a>(target: &'a mut Cluster, names: &'a [String]) -> LocalBoxFuture<'a, Outcome<Vec<String>>> {
    Box::pin(async move {
        let mut resumed = Vec::new();
        for mirror in TargetTopics::mirrors(target, names).await?.mirrors {
            if mirror.mark.is_paused {
                mirror.change_mark(target, &[MirrorChange::Unpaused]).await?;
                resumed.push(mirror.name);
            }
        }
        Ok(resumed)
    })
}

/// Removes the lost offsets from the marks of the mirrors with these `names`, or of all, and returns them.
pub fn acknowledge<'a>(
    target: &'a mut Cluster,
    names: &'a [String],
) -> LocalBoxFuture<'a, Outcome<Vec<Acknowledged>>> {
    Box::pin(async move {
        let mut acknowledged = Vec::new();
        for mirror in TargetTopics::mirrors(target, names).await?.mirrors {
            let changes = mirror.mark.lost.iter().filter_map(|(partition, ranges)| {
                Some(MirrorChange::Acknowledged { partition: *partition, end: ranges.last()?.end })
            });
            mirror.change_mark(target, &changes.collect::<Vec<_>>()).await?;

            let topic = mirror.name;
            let lost = mirror.mark.lost.into_iter();
            acknowledged.extend(lost.map(|(partition, offsets)| Acknowledged {
                topic: topic.clone(),
                partition,
                offsets,
            }));
        }
        Ok(acknowledged)
    })
}
