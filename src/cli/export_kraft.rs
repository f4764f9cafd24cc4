//! `ketcd export-kraft`: the way back to Apache Kafka. Its steps are in [`ketcd_adoption::export`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use ketcd_adoption::export;
use ketcd_migration::kraft::export::Release;

use crate::adopt::Stderr;
use crate::prelude::*;

/// Options of `ketcd export-kraft`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd export-kraft ./ketcd-data
  ketcd export-kraft /var/lib/ketcd --kafka 3.7

Stop all brokers first, and name the directories of all of them. Then start Apache Kafka on the same \
directories, with the same node.id. ketcd must not use them afterwards. Until Kafka has started, the command \
can be repeated, and must be if ketcd ran again: Kafka does not start then, because __cluster_metadata-0 is \
a file.

If the brokers are on several machines, copy the file ketcd-metadata from each of them to all, and run on \
each machine:
  ketcd export-kraft /var/lib/ketcd --metadata broker-1 --metadata broker-2 --metadata broker-3")]
pub struct ExportArgs {
    /// Data directories of the stopped brokers
    #[arg(value_name = "DIR", value_delimiter = ',', required = true)]
    directories: Vec<PathBuf>,
    /// The files ketcd-metadata of all brokers, if other brokers' directories are on other machines
    #[arg(long, value_name = "FILE")]
    metadata: Vec<PathBuf>,
    /// The oldest version of Apache Kafka that must be able to start
    #[arg(long, value_name = "VERSION", default_value = "4.0")]
    kafka: Release,
}

/// Runs the command.
pub async fn run(args: ExportArgs) -> Outcome {
    let exported = export::write(&args.directories, &args.metadata, args.kafka, &Stderr)?;
    for one in &exported.differences {
        message!("{}: {}", one.what, one.why);
    }
    for bucket in &exported.buckets {
        message!(
            "{}: move this folder away, because Kafka accepts only those of partitions",
            bucket.display()
        );
    }

    message!(
        "{} can be served by Apache Kafka now. The server.properties of each broker needs:",
        count(exported.topics, "topic"),
    );
    output::messages(&Screen::lines(&properties(&exported.voters, &exported.directories)));
    message!("If it has metadata.log.dir, remove that: the metadata is in the first of log.dirs.");
    Ok(())
}

/// Returns the properties that all brokers need, followed by each broker's own properties. They are listed by
/// broker because Kafka refuses a log directory of another broker.
fn properties(voters: &[i32], directories: &[(i32, PathBuf)]) -> String {
    let voters: Vec<String> = voters.iter().map(|id| format!("{id}@HOST:9093")).collect();
    let common =
        format!("  process.roles=broker,controller\n  controller.quorum.voters={}", voters.join(","));
    let mut of_brokers: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for (broker, path) in directories {
        of_brokers.entry(*broker).or_default().push(path.display().to_string());
    }
    let own = of_brokers.iter().map(|(broker, paths)| {
        format!("and that of broker {broker}:\n  node.id={broker}\n  log.dirs={}", paths.join(","))
    });
    std::iter::once(common).chain(own).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_gets_only_its_own_directories() {
        let directories = ["/a/1", "/a/2", "/b/1"].map(PathBuf::from);
        let directories: Vec<_> = [1, 2, 1].into_iter().zip(directories).collect();
        let text = properties(&[1, 2], &directories);
        assert!(text.contains("controller.quorum.voters=1@HOST:9093,2@HOST:9093\n"), "{text}");
        assert!(text.contains("  node.id=1\n  log.dirs=/a/1,/b/1\n"), "{text}");
        assert!(text.ends_with("  node.id=2\n  log.dirs=/a/2"), "{text}");
    }
}
