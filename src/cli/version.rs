//! `ketcd version`.

use crate::prelude::*;

/// Options of `ketcd version`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd version
  ketcd version --json | jq -r .version")]
pub struct VersionArgs {
    /// Print a JSON document
    #[arg(long)]
    json: bool,
}

/// The program's version and platform, as `--json` prints them.
#[derive(Debug, Serialize)]
struct Version {
    name: &'static str,
    version: &'static str,
    os: &'static str,
    arch: &'static str,
}

/// Runs the command.
pub async fn run(args: VersionArgs) -> Outcome {
    let version = Version {
        name: "ketcd",
        version: env!("CARGO_PKG_VERSION"),
        os: std::env::consts::OS,
        arch: std::env::consts::ARCH,
    };
    if args.json {
        return output::json(&version);
    }
    output::line(format!("{} {} ({}-{})", version.name, version.version, version.arch, version.os))
}
