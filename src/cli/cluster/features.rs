//! `ketcd cluster features`: shows and changes the feature levels of the cluster, e.g. after an upgrade.

use ketcd_operations::client::CLIENT_ID;

use crate::prelude::*;

/// `FeatureUpdate.UpgradeType` on the wire.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// Options of `ketcd cluster features`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster features
  ketcd cluster features ketcd.version=2

A new version of ketcd writes data that earlier versions cannot read only after the level is raised. Upgrade \
all brokers first, check the cluster, then raise the level. Lower it again before you go back to an earlier \
version.")]
pub struct FeaturesArgs {
    /// Levels to set, for the whole cluster
    #[arg(value_name = "FEATURE=LEVEL", value_parser = parse_level)]
    levels: Vec<(String, i16)>,
    /// Only check whether the levels can be set
    #[arg(long, requires = "levels")]
    dry_run: bool,
    /// Lower levels even if earlier versions would misread existing data; without this option, the command
    /// names that data
    #[arg(long = "unsafe", requires = "levels")]
    accepts_loss: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// A feature, as reported by the broker that responded.
#[derive(Debug, Serialize)]
struct Feature {
    name: String,
    /// 0: not in use.
    level: i16,
    /// The levels that this broker supports.
    min: i16,
    max: i16,
}

fn parse_level(text: &str) -> Result<(String, i16), String> {
    let (name, level) = text.split_once('=').ok_or("write FEATURE=LEVEL, ketcd.version=2 for example")?;
    Ok((name.to_owned(), level.parse().map_err(|_| format!("{level:?} is not a level"))?))
}

/// Runs the command.
pub async fn run(args: FeaturesArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut now = features(&mut cluster).await?;
    if !args.levels.is_empty() {
        set(&mut cluster, &now, &args).await?;
        let verb = if args.dry_run { "can go to" } else { "is at" };
        for (name, level) in &args.levels {
            message!("{name} {verb} level {level}");
        }
        now = features(&mut cluster).await?;
    }
    let table = Table::new(&["FEATURE", "LEVEL", "SUPPORTED"]);
    args.common.output.list(&now, table, |it| json!([it.name, it.level, format!("{} to {}", it.min, it.max)]))
}

async fn features(cluster: &mut Cluster) -> Outcome<Vec<Feature>> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(CLIENT_ID))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    let response = cluster.ask(&request).await?;
    let level = |name: &str| {
        let finalized = response.finalized_features.iter().find(|feature| feature.name.as_str() == name);
        finalized.map_or(0, |feature| feature.max_version_level)
    };
    let features = response.supported_features.iter().map(|feature| Feature {
        name: feature.name.to_string(),
        level: level(&feature.name),
        min: feature.min_version,
        max: feature.max_version,
    });
    Ok(features.collect())
}

async fn set(cluster: &mut Cluster, before: &[Feature], args: &FeaturesArgs) -> Outcome {
    let downgrade = if args.accepts_loss { UNSAFE_DOWNGRADE } else { SAFE_DOWNGRADE };
    let updates = args.levels.iter().map(|(name, level)| {
        // The present level is requested as a downgrade: then the broker names what an earlier version could
        // not read.
        let is_higher = before.iter().any(|feature| feature.name == *name && feature.level < *level);
        update_features_request::FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_max_version_level(*level)
            .with_upgrade_type(if is_higher { UPGRADE } else { downgrade })
    });
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(cluster.timeout_ms())
        .with_validate_only(args.dry_run)
        .with_feature_updates(updates.collect());
    let response = cluster.ask(&request).await?;
    cluster.check("no level was changed", response.error_code, &response.error_message)?;
    // Apache Kafka before 4.0 returns a result for each feature.
    let mut results = response.results.iter();
    results.try_for_each(|one| cluster.check("no level was changed", one.error_code, &one.error_message))
}
