//! Refuses directories that only `ketcd adopt` may read, before anything is written to them.

use std::path::Path;

use crate::cli::prelude::*;
use crate::config::{self, LoadOptions};
use crate::log::adopt::{KafkaMode, is_unfinished, only_used_by_kafka};

pub fn check_log_dirs(options: &LoadOptions) -> Outcome {
    let (settings, _) = config::inspect(options);
    let zookeeper = settings.text("zookeeper.connect");
    check(&config::log_dirs(&settings), zookeeper.as_deref())
}

pub fn check(directories: &[impl AsRef<Path>], zookeeper: Option<&str>) -> Outcome {
    let paths = || directories.iter().map(AsRef::as_ref);
    let refused = |why| Error::new(ErrorKind::InvalidConfig, why);
    if let Some(path) = paths().find(|path| is_unfinished(path)) {
        return Err(refused("`ketcd adopt` did not finish this directory")
            .at(path.display())
            .help("run it again"));
    }

    let option = match paths().find_map(only_used_by_kafka) {
        None => return Ok(()),
        Some(KafkaMode::Kraft) => String::new(),
        Some(KafkaMode::ZooKeeper) => format!(" --zookeeper {}", zookeeper.unwrap_or("HOSTS[/CHROOT]")),
    };
    let of_kafka = paths().filter(|path| only_used_by_kafka(path).is_some());
    let names = of_kafka.map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ");
    Err(refused("this is a log directory of Apache Kafka, which is left as it is")
        .at(&names)
        .help(format!("take it over: ketcd adopt {names} --data NEW{option}"))
        .help("then start on the new directory, with log.dirs=NEW (docs/migration.md)"))
}
