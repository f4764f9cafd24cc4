//! `kafka-configs`.

mod describe;
mod entity;
mod testcontainers;
mod values;

use std::collections::BTreeSet;
use std::ffi::OsString;

use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_client::requests::{quotas, users};
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::Hash;

use self::entity::{Entity, EntityArgs, EntityType};
use self::values::Credential;
use super::connection::ServerArgs;
use crate::prelude::*;

#[derive(Debug, clap::Args)]
#[command(
    group = clap::ArgGroup::new("action").required(true),
    group = clap::ArgGroup::new("change").multiple(true).conflicts_with("describe")
)]
pub struct ConfigsArgs {
    /// Change values
    #[arg(long, group = "action", requires = "change")]
    alter: bool,
    /// Print the values that were set at run time
    #[arg(long, group = "action")]
    describe: bool,
    /// Print the other values too
    #[arg(long)]
    all: bool,
    /// The values to set: k1=v1,k2=[v2,v3],SCRAM-SHA-512=[password=secret]
    #[arg(long, value_name = "LIST", group = "change")]
    add_config: Option<String>,
    /// The keys to remove
    #[arg(long, value_name = "KEYS", group = "change", value_delimiter = ',')]
    delete_config: Vec<String>,
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    server: ServerArgs,
}

/// A key and its new value; `None` removes it.
type Change<'a> = (&'a str, Option<&'a str>);

/// Rewrites the options that [`ConfigsArgs`] does not have.
pub fn normalize(mut arguments: Vec<OsString>) -> Vec<OsString> {
    testcontainers::replace_zookeeper(&mut arguments);
    arguments.into_iter().flat_map(entity::expand_short_forms).collect()
}

pub async fn run(args: ConfigsArgs) -> Outcome {
    let entity = args.entity.get()?;
    if args.describe {
        return describe::print(&mut args.server.connect().await?, &entity, args.all).await;
    }

    let name = entity.name_to_alter()?;
    let added = args.add_config.as_deref().map(values::parse).transpose()?.unwrap_or_default();
    let removed = args.delete_config.iter().map(|key| (key.trim(), None));
    let changes: Vec<Change<'_>> =
        added.into_iter().map(|(key, value)| (key, Some(value))).chain(removed).collect();
    alter(&mut args.server.connect().await?, &entity, name, &changes).await?;

    let kind = entity.first.kind.name();
    output::line(match name {
        QuotaName::Is(name) => format!("Completed updating config for {kind} {name}."),
        QuotaName::Default => format!("Completed updating default config for {kind}s in the cluster."),
    })
}

async fn alter(cluster: &mut Cluster, entity: &Entity, name: &QuotaName, changes: &[Change<'_>]) -> Outcome {
    let kind = entity.first.kind;
    if let [("advertised.listeners", Some(listeners))] = changes
        && kind == EntityType::Brokers
        && testcontainers::follows_files()
    {
        return testcontainers::advertise(listeners).await;
    }

    if !kind.has_quotas() {
        cluster.alter_configs(&kind.resource(name)?, changes.iter().copied()).await
    } else if changes.iter().any(|(key, _)| hash_of(key).is_some()) {
        alter_passwords(cluster, &entity.of_quotas(), changes).await
    } else {
        alter_quotas(cluster, &entity.of_quotas(), changes).await
    }
}

fn hash_of(key: &str) -> Option<Hash> {
    Hash::ALL.into_iter().find(|hash| Mechanism::Scram(*hash).name() == key)
}

async fn alter_passwords(cluster: &mut Cluster, entity: &QuotaEntity, changes: &[Change<'_>]) -> Outcome {
    let QuotaEntity { user: Some(QuotaName::Is(user)), client_id: None, .. } = entity else {
        return Err(Error::invalid("only a user with a name, and without a client id, has a password"));
    };

    // Each is a request of its own, so all are checked before the first.
    let mut credentials = Vec::new();
    for (key, value) in changes {
        let hash = hash_of(key)
            .ok_or_else(|| Error::invalid("passwords cannot be changed together with other keys"))?;
        credentials.push((hash, value.map(Credential::parse).transpose()?));
    }

    for (hash, credential) in credentials {
        match credential {
            Some(Credential { password, iterations }) => {
                users::set_credential(&mut cluster.first, user, hash, password, iterations).await?
            }
            None => users::delete(&mut cluster.first, user, &BTreeSet::from([hash])).await?,
        }
    }
    Ok(())
}

async fn alter_quotas(cluster: &mut Cluster, entity: &QuotaEntity, changes: &[Change<'_>]) -> Outcome {
    let mut numbers = Vec::new();
    for (key, value) in changes {
        let number = value.map(str::parse).transpose();
        numbers.push((*key, number.map_err(|_| Error::invalid(format!("{key} is no quota with a number")))?));
    }
    Ok(quotas::alter(&mut cluster.first, entity, numbers).await?)
}
