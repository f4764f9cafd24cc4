//! Adopts the volume of a container in which a single broker of Kafka has run.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ketcd_config::LoadOptions;
use ketcd_log::adopt::Depth;
use ketcd_metadata::keys::Keys;
use ketcd_migration::replicas::brokers_with_replicas;
use ketcd_operations::prelude::*;

use super::plan::Plan;
use super::reporter::Reporter;
use super::settings::BothSettings;
use super::start::{self, Start};
use super::steps::Adoption;
use super::zookeeper::ZooKeeperAccess;

/// Makes the plan for a Kafka cluster of one broker in the `old` log directories, for a broker that will
/// start with `options` and an embedded etcd. `options` count as Kafka's settings too, and their `log.dirs`
/// are `new`. Also returns the keys under which that broker will look for its metadata.
pub async fn plan(
    options: &LoadOptions,
    old: &[PathBuf],
    new: &[PathBuf],
    reporter: &dyn Reporter,
) -> Outcome<(Plan, Keys)> {
    let start = Start::check(options, reporter).await?;
    let adoption = Adoption {
        old: old.to_vec(),
        dead: BTreeSet::new(),
        depth: Depth::Quick,
        settings: BothSettings::same(options),
        zookeeper: ZooKeeperAccess::of_container(options),
        reporter,
    };
    let mut plan = adoption.plan(new, false).await?;
    // The new directories lie in the old ones, but are not among Kafka's data that is left out.
    for name in new.iter().filter_map(|path| path.file_name()) {
        plan.differences.retain(|difference| difference.what != format!("directory {}", name.display()));
    }

    let others = &brokers_with_replicas(&plan.original.metadata.image()) - &plan.original.brokers;
    if !others.is_empty() {
        let why = format!("this Kafka has other brokers with replicas: {}", words::list(others));
        return Err(Error::failure(why).help("adopt such a cluster with `ketcd adopt`: docs/migration.md"));
    }
    let keys = start.config.broker();
    plan.brokers().try_for_each(|broker| start::check_node_id(keys, broker))?;
    Ok((plan, Keys::under(&keys.etcd.prefix)))
}
