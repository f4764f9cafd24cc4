//! For how long the unread records of groups have waited, and their committed offsets have stood still. All
//! groups share the requests for that. A time stays unknown if a request fails, for example without the
//! permission.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::{Clock, Millis};
use ketcd_client::reports::OFFSET_AGES;
use ketcd_client::requests::configs::Resource;

use super::committed::Offsets;
use super::lag::GroupLag;
use super::many::Question;
use super::partition_lag::{PartitionLag, STILL_AFTER_MS};
use crate::client::first_records::{Finding, FirstRecords};
use crate::prelude::*;

/// The most groups in one request for the ages of their offsets.
const GROUPS_PER_REQUEST: usize = 250;

/// A topic, a partition, and the first offset in it that a group has not read.
type Place = (String, i32, i64);

/// Adds how old the first unread record of each partition is.
pub(super) async fn add_ages_of_records(cluster: &mut Cluster, lags: &mut [GroupLag]) {
    let place = |it: &PartitionLag, unread: &Range<i64>| (it.topic.clone(), it.partition, unread.start);
    let partitions = lags.iter().flat_map(|group| &group.partitions);
    let unread = partitions.filter_map(|it| it.unread().map(|unread| (place(it, &unread), unread)));
    let findings = first_records(cluster, &unread.collect()).await;

    let now_ms = Clock::system().now_ms();
    for partition in lags.iter_mut().flat_map(|group| &mut group.partitions) {
        let finding = partition.unread().and_then(|unread| findings.get(&place(partition, &unread)));
        partition.has_read_all = partition.warning.is_none() && finding.is_some_and(Finding::has_none);
        partition.behind_ms = if partition.has_read_all || partition.lag == Some(0) {
            Some(0)
        } else {
            // A time far ahead says nothing about how long the record has waited.
            finding
                .and_then(|it| it.timestamp)
                .filter(|ms| (0..now_ms + STILL_AFTER_MS).contains(ms))
                .map(|ms| now_ms.saturating_sub(ms).max(0))
        };
    }
}

/// The offsets to search, by topic and partition.
type Round<'a> = BTreeMap<&'a str, Vec<(i32, Range<i64>)>>;

/// Finds the first record in each range of offsets.
async fn first_records(
    cluster: &mut Cluster,
    unread: &BTreeMap<Place, Range<i64>>,
) -> BTreeMap<Place, Finding> {
    let mut findings = BTreeMap::new();
    for round in rounds(unread) {
        let known =
            round.into_iter().filter_map(|(name, within)| Some((cluster.known_topic(name).ok()?, within)));
        let known = Vec::from_iter(known);
        let begun = known.iter().map(|(topic, within)| FirstRecords::new(topic, Millis::MIN, within.clone()));
        let mut searches = Vec::from_iter(begun);
        while !searches.iter().all(FirstRecords::is_done)
            && FirstRecords::step_all(&mut searches, cluster).await
        {}

        for ((topic, within), mut search) in known.iter().zip(searches) {
            findings.extend(within.iter().filter_map(|(index, offsets)| {
                Some(((name_of(topic), *index, offsets.start), search.findings.remove(index)?))
            }));
        }
    }
    findings
}

/// A fetch can name a partition only once, so each further offset of a partition needs another round.
fn rounds(unread: &BTreeMap<Place, Range<i64>>) -> Vec<Round<'_>> {
    let mut rounds: BTreeMap<usize, Round<'_>> = BTreeMap::new();
    let all = Vec::from_iter(unread);
    for of_partition in all.chunk_by(|(one, _), (next, _)| (&one.0, one.1) == (&next.0, next.1)) {
        for (round, ((topic, index, _), offsets)) in of_partition.iter().copied().enumerate() {
            rounds.entry(round).or_default().entry(topic).or_default().push((*index, offsets.clone()));
        }
    }
    rounds.into_values().collect()
}

/// Adds for how long committed offsets have stood still. Apache Kafka does not tell that.
pub(super) async fn add_standstills(cluster: &mut Cluster, lags: &mut [GroupLag]) {
    let suspects = lags.iter().filter(|group| group.partitions.iter().any(PartitionLag::may_stand_still));
    let ages = offset_ages(cluster, &Vec::from_iter(suspects.map(|it| it.group.as_str()))).await;
    for GroupLag { group, partitions, .. } in lags {
        let Some(ages) = ages.get(group) else { continue };
        for partition in partitions {
            if let Some(age_ms) = ages.get(&partition.topic).and_then(|ages| ages.get(&partition.partition)) {
                partition.note_offset_age(*age_ms);
            }
        }
    }
}

async fn offset_ages(cluster: &mut Cluster, groups: &[&str]) -> BTreeMap<String, Offsets<Millis>> {
    let key = OFFSET_AGES.key(&());
    let query = |group: &&str| Resource::Group((*group).to_owned()).query(Some(&[&key]));
    let answer = |result: describe_configs_response::DescribeConfigsResult| {
        let entry = result.configs.iter().find(|entry| entry.name.as_str() == key);
        let ages = entry.and_then(|entry| OFFSET_AGES.decode(entry.value.as_deref()?).ok());
        (result.resource_name.to_string(), ages.unwrap_or_default())
    };
    let question = Question {
        groups_max: GROUPS_PER_REQUEST,
        request: &|groups| {
            DescribeConfigsRequest::default().with_resources(groups.iter().map(query).collect())
        },
        answers: &|_, response| response.results.into_iter().map(answer).collect(),
    };
    cluster.ask_about_groups(groups, &question).await
}
