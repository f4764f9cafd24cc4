//! Refuses directories that only `ketcd adopt` may read, before anything is written to them.

use std::path::Path;

use ketcd_base::sys::files::read;
use ketcd_config::{self as config, LoadOptions, Mode};
use ketcd_log::adopt::{ADOPTED_FILE, KafkaMode, OldDirectory, is_unfinished, only_used_by_kafka};
use ketcd_metadata::backup;

use crate::prelude::*;

pub fn check_log_dirs(options: &LoadOptions) -> Outcome {
    let (settings, _) = config::inspect(options);
    let zookeeper = settings.text("zookeeper.connect");
    let directories = config::log_dirs(&settings);
    check(&directories, zookeeper.as_deref())?;
    directories.iter().try_for_each(|directory| check_current(directory, options.mode))
}

/// Refuses the first start if a broker has used an old log directory since it was adopted. Later starts only
/// warn, because both directories have records of their own by then. `ketcd dev` also only warns, because it
/// may be trying a copy while Kafka serves again.
pub fn check_current(directory: &Path, mode: Mode) -> Outcome {
    let is_first_start = mode != Mode::Dev && !read::exists(&directory.join(backup::FILE_NAME));
    let accept = format!("remove {}, and start again", directory.join(ADOPTED_FILE).display());

    for old in OldDirectory::read_all(directory).ok().flatten().unwrap_or_default() {
        let path = old.path.display();
        let used = format!(
            "a broker has used {path} since it was adopted: it may have records that {} lacks",
            directory.display()
        );
        match old.was_used_again() {
            Ok(true) if is_first_start => {
                return Err(Error::new(ErrorKind::InvalidConfig, used)
                    .help(
                        "if no broker of ketcd has served yet, adopt all brokers again, with new directories \
                         and an empty etcd",
                    )
                    .help(format!("otherwise that would lose the records that ketcd has got: {accept}")));
            }
            Ok(true) => message!("warning: {used}"),
            Err(error) if is_first_start => {
                let why = format!(
                    "{path} cannot be read, so a broker may have used it since it was adopted: {error}"
                );
                return Err(Error::new(ErrorKind::InvalidConfig, why)
                    .help("add this user to the group of that directory")
                    .help(format!("or, if none has, {accept}")));
            }
            _ => {}
        }
    }
    Ok(())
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
        .help("add --kafka-config server.properties, and --part if the cluster has brokers on other machines")
        .help("then start on the new directory, with log.dirs=NEW (docs/migration.md)"))
}
