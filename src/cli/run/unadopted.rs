//! Refuses directories that only `ketcd adopt` may read, before anything is written to them.

use std::path::Path;

use ketcd_base::sys::files::read;
use ketcd_base::types::ids;
use ketcd_config::{self as config, LoadOptions, Mode};
use ketcd_log::adopt::{
    ADOPTED_FILE, KafkaMode, OldDirectory, directory_id, directory_ids_of_broker, is_unfinished,
    only_used_by_kafka,
};
use ketcd_metadata::backup;

use crate::prelude::*;

pub fn check_log_dirs(options: &LoadOptions) -> Outcome {
    let (settings, _) = config::inspect(options);
    let directories = config::log_dirs(&settings);
    let has_kraft = settings.is_set_by_user("process.roles");
    check(&directories, settings.text("zookeeper.connect").as_deref(), has_kraft)?;
    check_current(&directories, options.mode)
}

/// Checks the log directories of a broker against their adoption, if they were adopted.
pub fn check_current(directories: &[impl AsRef<Path>], mode: Mode) -> Outcome {
    let paths: Vec<&Path> = directories.iter().map(AsRef::as_ref).collect();
    // Only the first log directory has this file.
    let was_served = paths.iter().any(|path| read::exists(&path.join(backup::FILE_NAME)));
    if !was_served {
        check_complete(&paths)?;
    }

    // `ketcd dev` may be trying a copy while Kafka serves again.
    let is_first_start = mode != Mode::Dev && !was_served;
    paths.iter().try_for_each(|path| check_old_unused(path, is_first_start))
}

/// Fails if an adoption has written more log directories for this broker than `paths`. The broker would
/// serve the partitions of the others without their records.
fn check_complete(paths: &[&Path]) -> Outcome {
    let named: Vec<_> = paths.iter().filter_map(|path| directory_id(path)).collect();
    for path in paths.iter().filter(|path| read::exists(&path.join(ADOPTED_FILE))) {
        let all = directory_ids_of_broker(path);
        if let Some(missing) = all.iter().find(|id| !named.contains(id)) {
            let why = format!(
                "the adoption has written {} log directories for this broker, and log.dirs lacks the one \
                 with directory.id={}",
                all.len(),
                ids::encode_uuid(*missing)
            );
            return Err(Error::new(ErrorKind::InvalidConfig, why)
                .at(path.display())
                .help("set log.dirs to all directories of `ketcd adopt --data`, in the same order")
                .help(format!("if that disk is lost, remove {}", path.join(ADOPTED_FILE).display())));
        }
    }
    Ok(())
}

/// Refuses the first start if a broker has used an old log directory since it was adopted. Later starts only
/// warn, because both directories have records of their own by then.
fn check_old_unused(directory: &Path, is_first_start: bool) -> Outcome {
    let accept = format!("remove {}, and start again", directory.join(ADOPTED_FILE).display());

    for old in OldDirectory::read_all(directory).ok().flatten().unwrap_or_default() {
        let path = old.path.display();
        let used = format!(
            "a broker has used {path} since it was adopted: it may have records that {} lacks",
            directory.display()
        );
        // The first start also minds topics and ACLs that Kafka may have got, because it is not too late to
        // adopt again.
        let is_outdated = if is_first_start { old.was_used_again() } else { old.may_have_new_records() };
        match is_outdated {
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

/// Refuses Kafka's directories and unfinished ones. `zookeeper` and `has_kraft` are what the settings say
/// about Kafka's metadata.
pub fn check(directories: &[impl AsRef<Path>], zookeeper: Option<&str>, has_kraft: bool) -> Outcome {
    let paths = || directories.iter().map(AsRef::as_ref);
    let refused = |why| Error::new(ErrorKind::InvalidConfig, why);
    if let Some(path) = paths().find(|path| is_unfinished(path)) {
        return Err(refused("`ketcd adopt` did not finish this directory")
            .at(path.display())
            .help("run it again"));
    }

    let option = match paths().find_map(only_used_by_kafka) {
        None => return Ok(()),
        Some(KafkaMode::ZooKeeper) if !has_kraft => {
            format!(" --zookeeper {}", zookeeper.unwrap_or("HOSTS[/CHROOT]"))
        }
        Some(_) => String::new(),
    };
    let of_kafka = paths().filter(|path| only_used_by_kafka(path).is_some());
    let names = of_kafka.map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ");
    Err(refused("this is a log directory of Apache Kafka, which is left as it is")
        .at(&names)
        .help(format!("take it over: ketcd adopt {names} --data NEW{option}"))
        .help("add --kafka-config server.properties, and --part if the cluster has brokers on other machines")
        .help("then start on the new directory, with log.dirs=NEW (docs/migration.md)"))
}
