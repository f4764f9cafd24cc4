//! Tells the members which process answers interactive queries for which partitions.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use ketcd_protocol::messages::streams_group::{Endpoint, EndpointPartitions, Subtopology};

use super::StreamsGroup;
use super::tasks::Role;
use crate::group::command::Name;

/// The partitions at each endpoint of a group.
#[derive(Debug)]
pub(super) struct Endpoints {
    /// It has one entry for all threads of an endpoint, because clients before 4.4 keep only the last one.
    pub(super) table: Vec<EndpointPartitions>,
    /// A hash of the table, or 0 for an empty table. Unlike a counter, it needs no record to stay right when
    /// the coordinator moves.
    pub(super) epoch: i32,
}

impl StreamsGroup {
    pub(super) fn endpoints(&mut self) -> &Endpoints {
        let endpoints = self.endpoints.take().unwrap_or_else(|| {
            let table = self.endpoint_table();
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&table);
            let epoch = if table.is_empty() { 0 } else { i32::try_from(hash >> 33).unwrap_or(0).max(1) };
            Endpoints { table, epoch }
        });
        self.endpoints.insert(endpoints)
    }

    fn endpoint_table(&self) -> Vec<EndpointPartitions> {
        let parts: BTreeMap<&Name, &Subtopology> =
            self.topology.subtopologies.iter().map(|part| (&part.id, part)).collect();
        let mut table: BTreeMap<&Endpoint, EndpointPartitions> = BTreeMap::new();
        for member in self.members.values() {
            let Some(endpoint) = &member.metadata.endpoint else { continue };
            let new = || EndpointPartitions { endpoint: endpoint.clone(), ..EndpointPartitions::default() };
            let entry = table.entry(endpoint).or_insert_with(new);

            for (task, held) in &member.current.assigned {
                let partitions =
                    if held.role == Role::Active { &mut entry.active } else { &mut entry.standby };
                let inputs = parts.get(&task.subtopology).into_iter().flat_map(|part| part.inputs());
                // One input may have fewer partitions than another.
                for topic in inputs.filter(|topic| task.partition < self.layout.partitions(topic)) {
                    partitions.entry(topic.clone()).or_default().insert(task.partition);
                }
            }
        }
        table.into_values().collect()
    }
}
