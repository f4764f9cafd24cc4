//! `kafka-configs --describe`.

use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_client::messages::describe_configs_response::DescribeConfigsResourceResult;
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::quotas;
use ketcd_config::ConfigSource;
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::Hash;

use super::entity::{Entity, EntityType, Part};
use crate::prelude::*;

pub async fn print(cluster: &mut Cluster, entity: &Entity, shows_all: bool) -> Outcome {
    let kind = entity.first.kind;
    if kind.has_quotas() {
        print_quotas(cluster, entity).await?;
        return if kind == EntityType::Users { print_credentials(cluster, entity).await } else { Ok(()) };
    }

    for name in names(cluster, &entity.first).await? {
        let values = values(cluster, &kind.resource(&name)?, shows_all).await?;
        let which = if shows_all { "All" } else { "Dynamic" };
        output::line(match name {
            QuotaName::Is(name) => format!("{which} configs for {} {name} are:", kind.name()),
            QuotaName::Default => "Default configs for brokers in the cluster are:".to_owned(),
        })?;
        output::text(&values.iter().map(line_of).collect())?;
    }
    Ok(())
}

async fn names(cluster: &mut Cluster, part: &Part) -> Outcome<Vec<QuotaName>> {
    match (&part.name, part.kind) {
        (Some(name), _) => Ok(vec![name.clone()]),
        (None, EntityType::Topics) => {
            Ok(cluster.all_topics().await?.topics.iter().map(name_of).map(QuotaName::Is).collect())
        }
        (None, EntityType::Brokers) => {
            let ids = cluster.brokers().await?;
            Ok(ids.iter().map(|id| QuotaName::Is(id.to_string())).chain([QuotaName::Default]).collect())
        }
        (None, EntityType::BrokerLoggers) => Err(Error::invalid("broker-loggers needs the id of a broker")),
        (None, _) => Err(Error::invalid("ketcd's version of this tool needs the name of the group")),
    }
}

async fn values(
    cluster: &mut Cluster,
    resource: &Resource,
    shows_all: bool,
) -> Outcome<Vec<DescribeConfigsResourceResult>> {
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource.query(None)])
        .with_include_synonyms(true);
    let mut result =
        cluster.describer_of(resource).await?.call(&request).await?.results.pop().unwrap_or_default();
    cluster.check(format_args!("configuration of {resource}"), result.error_code, &result.error_message)?;

    let own = match resource {
        Resource::Topic(_) => ConfigSource::Topic,
        Resource::Group(_) => ConfigSource::Group,
        Resource::Broker(_) => ConfigSource::Broker,
        Resource::BrokerLoggers(_) => ConfigSource::BrokerLogger,
        _ => ConfigSource::AllBrokers,
    };
    result.configs.retain(|value| shows_all || value.config_source == own.code());
    result.configs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(result.configs)
}

fn line_of(entry: &DescribeConfigsResourceResult) -> String {
    let synonyms = entry.synonyms.iter().map(|it| {
        format!("{}:{}={}", source_name(it.source), it.name, it.value.as_deref().unwrap_or("null"))
    });
    let synonyms = synonyms.collect::<Vec<_>>().join(", ");
    let value = entry.value.as_deref().unwrap_or("null");
    format!("  {}={value} sensitive={} synonyms={{{synonyms}}}", entry.name, entry.is_sensitive)
}

fn source_name(code: i8) -> &'static str {
    match ConfigSource::from_code(code).unwrap_or(ConfigSource::Other) {
        ConfigSource::Topic => "DYNAMIC_TOPIC_CONFIG",
        ConfigSource::Broker => "DYNAMIC_BROKER_CONFIG",
        ConfigSource::AllBrokers => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigSource::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
        ConfigSource::Group => "DYNAMIC_GROUP_CONFIG",
        ConfigSource::Start => "STATIC_BROKER_CONFIG",
        ConfigSource::Default => "DEFAULT_CONFIG",
        ConfigSource::Other => "UNKNOWN",
    }
}

async fn print_quotas(cluster: &mut Cluster, wanted: &Entity) -> Outcome {
    let all = quotas::list(&mut cluster.first, &QuotaEntity::default()).await?;
    for (entity, values) in all.iter().filter(|(entity, _)| wanted.includes(entity)) {
        let parts = [("user-principal", &entity.user), ("client-id", &entity.client_id), ("ip", &entity.ip)];
        let parts = parts.into_iter().filter_map(|(kind, name)| match name.as_ref()? {
            QuotaName::Is(name) => Some(format!("{kind} '{name}'")),
            QuotaName::Default => Some(format!("the default {kind}")),
        });
        let values: Vec<_> = values.iter().map(|(key, value)| format!("{key}={value:?}")).collect();
        output::line(format!(
            "Quota configs for {} are {}",
            parts.collect::<Vec<_>>().join(", "),
            values.join(", ")
        ))?;
    }
    Ok(())
}

async fn print_credentials(cluster: &mut Cluster, wanted: &Entity) -> Outcome {
    let response = cluster.first.call(&DescribeUserScramCredentialsRequest::default()).await?;
    cluster.check("the users cannot be listed", response.error_code, &response.error_message)?;

    for result in response
        .results
        .iter()
        .filter(|it| wanted.includes(&QuotaEntity::from_texts(Some(&it.user), None, None)))
    {
        let credentials = result.credential_infos.iter().filter_map(|info| {
            Some(format!(
                "{}=iterations={}",
                Mechanism::Scram(Hash::from_code(info.mechanism)?).name(),
                info.iterations
            ))
        });
        let credentials = credentials.collect::<Vec<_>>().join(", ");
        output::line(format!(
            "SCRAM credential configs for user-principal '{}' are {credentials}",
            result.user
        ))?;
    }
    Ok(())
}
