//! `ketcd quota`: limits of the bytes, the broker time and the connections that clients get (KIP-546).

use std::collections::BTreeMap;

use ketcd_base::types::quota::QuotaEntity;
use ketcd_client::requests::quotas;

use crate::prelude::*;

commands! {
    /// The commands of `ketcd quota`.
    QuotaCommand {
        /// List quotas
        List(ListArgs) => list,
        /// Set quotas of a user, a client id or an IP address
        Set(SetArgs) => set,
        /// Remove quotas
        Unset(UnsetArgs) => unset,
    }
}

/// Whose quotas.
#[derive(Debug, Clone, clap::Args)]
pub struct EntityArgs {
    /// Name of the user; * for all users without their own quota
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Client id, alone or of the user; * for all others
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// IP address; * for all others
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

/// Options of `ketcd quota list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd quota list
  ketcd quota list --user alice -o json")]
pub struct ListArgs {
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd quota set`.
#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("whose").args(["user", "client_id", "ip"]).required(true).multiple(true)),
    after_help = "\
Quotas apply to each broker:
  producer_byte_rate        bytes per second that clients write
  consumer_byte_rate        bytes per second that clients read
  request_percentage        time of the broker's threads; 100 is one thread
  controller_mutation_rate  partitions per second that are created or deleted
  connection_creation_rate  connections per second, for --ip

Examples:
  ketcd quota set --user alice producer_byte_rate=10MiB consumer_byte_rate=20MiB
  ketcd quota set --user '*' --client-id batch request_percentage=50
  ketcd quota set --ip 10.0.0.7 connection_creation_rate=5"
)]
pub struct SetArgs {
    /// Quotas and their values; sizes such as 10MiB are understood
    #[arg(value_name = "QUOTA=VALUE", required = true, value_parser = key_value)]
    quotas: Vec<(String, String)>,
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Options of `ketcd quota unset`.
#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("whose").args(["user", "client_id", "ip"]).required(true).multiple(true)),
    after_help = "\
Examples:
  ketcd quota unset --user alice producer_byte_rate
  ketcd quota unset --user alice                     # all quotas of alice"
)]
pub struct UnsetArgs {
    /// Names of the quotas [default: all of them]
    #[arg(value_name = "QUOTA")]
    quotas: Vec<String>,
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl EntityArgs {
    fn get(&self) -> QuotaEntity {
        QuotaEntity::from_texts(self.user.as_deref(), self.client_id.as_deref(), self.ip.as_deref())
    }
}

/// One user, client id or address with its quotas, as `-o json` prints it. `*` stands for all others.
#[derive(Debug, Serialize, PartialEq)]
struct ClientQuotas {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    quotas: BTreeMap<String, f64>,
}

/// The quotas of exactly this entity; without any part, all quotas.
async fn quotas(cluster: &mut Cluster, entity: &EntityArgs) -> Outcome<Vec<ClientQuotas>> {
    let rows = quotas::list(&mut cluster.first, &entity.get()).await?.into_iter().map(|(entity, quotas)| {
        let [user, client_id, ip] = entity.texts();
        ClientQuotas { user, client_id, ip, quotas }
    });
    let mut rows: Vec<ClientQuotas> = rows.collect();
    rows.sort_by(|a, b| (&a.user, &a.client_id, &a.ip).cmp(&(&b.user, &b.client_id, &b.ip)));
    Ok(rows)
}

async fn list(args: ListArgs) -> Outcome {
    let rows = quotas(&mut connect(&args.common.connect).await?, &args.entity).await?;
    let format = args.common.output.format;
    if format == Format::Json {
        return output::json(&rows);
    }
    let quotas = rows.iter().flat_map(|row| row.quotas.iter().map(move |quota| (row, quota)));
    let table = Table::new(&["USER", "CLIENT-ID", "IP", "QUOTA", "VALUE"]).if_empty("no quotas");
    let table = table.rows(quotas, |(row, (name, value))| {
        let is_rate_of_bytes = name.ends_with("_byte_rate") && format != Format::Plain;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a positive number of bytes"
        )]
        let value = if is_rate_of_bytes { words::bytes(*value as u64) + "/s" } else { value.to_string() };
        json!([row.user, row.client_id, row.ip, name, value])
    });
    table.print(format)
}

async fn set(args: SetArgs) -> Outcome {
    let mut operations = Vec::new();
    for (name, value) in &args.quotas {
        operations.push((name.as_str(), Some(number(name, value)?)));
    }
    alter(&mut connect(&args.connect).await?, &args.entity, operations).await
}

/// Reads a number, or for a rate of bytes also a size such as `10MiB`.
fn number(name: &str, value: &str) -> Outcome<f64> {
    let plain = value.parse::<f64>().ok().filter(|number| number.is_finite());
    let size = || {
        if !name.ends_with("_byte_rate") {
            return None;
        }
        let size = value.parse::<bytesize::ByteSize>().ok()?;
        Some(size.as_u64() as f64)
    };
    plain.or_else(size).ok_or_else(|| Error::invalid(format!("{name}={value}: {value:?} is not a number")))
}

async fn unset(args: UnsetArgs) -> Outcome {
    let mut cluster = connect_to_delete(&args.connect).await?;
    let mut names = args.quotas;
    if names.is_empty() {
        let rows = quotas(&mut cluster, &args.entity).await?;
        names = rows.into_iter().flat_map(|row| row.quotas.into_keys()).collect();
    }
    if names.is_empty() {
        return Err(Error::failure("there is no such quota").help("list the quotas: ketcd quota list"));
    }
    let operations = names.iter().map(|name| (name.as_str(), None));
    alter(&mut cluster, &args.entity, operations.collect()).await
}

async fn alter(cluster: &mut Cluster, entity: &EntityArgs, operations: Vec<(&str, Option<f64>)>) -> Outcome {
    let names: Vec<&str> = operations.iter().map(|(name, _)| *name).collect();
    quotas::alter(&mut cluster.first, &entity.get(), operations).await?;
    output::line(format!("changed {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_only_for_rates_of_bytes() {
        assert_eq!(number("producer_byte_rate", "10MiB"), Ok(10_485_760.0));
        assert_eq!(number("producer_byte_rate", "8GiB"), Ok(8_589_934_592.0));
        assert_eq!(number("request_percentage", "12.5"), Ok(12.5));
        for (name, value) in [("request_percentage", "1MiB"), ("producer_byte_rate", "fast"), ("x", "inf")] {
            assert_eq!(crate::Exit::from(number(name, value).unwrap_err().kind).code(), 2, "{value}");
        }
    }

    #[test]
    fn star_stands_for_all_others() {
        let entity = EntityArgs { user: Some("*".into()), client_id: Some("batch".into()), ip: None };
        assert!(entity.get().parts().eq([("client-id", Some("batch")), ("user", None)]));
    }
}
