//! Lists and changes client quotas (KIP-546).

use std::collections::BTreeMap;

use ketcd_base::types::quota::{QuotaEntity, QuotaName};

use super::{AdminError, Results, text};
use crate::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use crate::messages::describe_client_quotas_request::ComponentData;
use crate::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use crate::{BrokerConn, StrBytes};

/// Match types of a component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;

/// Values by entity and by Kafka's name of the quota.
pub type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

/// The names of quotas with their new values. `None` removes a quota.
pub type Values<'a> = Vec<(&'a str, Option<f64>)>;

/// The quotas of exactly this entity; without any part, all quotas.
pub async fn list(peer: &mut BrokerConn, entity: &QuotaEntity) -> Result<Quotas, AdminError> {
    let components = entity.parts().map(|(kind, name)| {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(if name.is_some() { EXACT } else { DEFAULT })
            .with_match(name.map(text))
    });
    let components: Vec<_> = components.collect();
    let request = DescribeClientQuotasRequest::default().with_strict(!components.is_empty());
    let response = peer.call(&request.with_components(components)).await?;
    peer.check("the quotas cannot be listed", response.error_code, &response.error_message)?;
    let entries = response.entries.unwrap_or_default().into_iter().map(|entry| {
        let entity = entity_of(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
        (entity, entry.values.iter().map(|quota| (quota.key.to_string(), quota.value)).collect())
    });
    Ok(entries.collect())
}

/// The entity with these types and names.
fn entity_of<'a>(parts: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)> + Clone) -> QuotaEntity {
    let [user, client_id, ip] = [QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP].map(|kind| {
        let (_, name) = parts.clone().find(|(named, _)| named.as_str() == kind)?;
        Some(name.as_ref().map_or(QuotaName::Default, |name| QuotaName::Is(name.to_string())))
    });
    QuotaEntity { user, client_id, ip }
}

/// Changes the quotas of one entity.
pub async fn alter(
    peer: &mut BrokerConn,
    entity: &QuotaEntity,
    values: Values<'_>,
) -> Result<(), AdminError> {
    alter_each(peer, &[(entity, values)], false).await?.into_iter().collect()
}

/// Changes the quotas of several entities with one request. With `validate_only`, the broker only checks the
/// changes.
pub async fn alter_each(
    peer: &mut BrokerConn,
    changes: &[(&QuotaEntity, Values<'_>)],
    validate_only: bool,
) -> Result<Results, AdminError> {
    let entries = changes.iter().map(|(entity, values)| entry(entity, values));
    let request = AlterClientQuotasRequest::default().with_entries(entries.collect());
    let altered = peer.call(&request.with_validate_only(validate_only)).await?.entries;
    let altered = BTreeMap::from_iter(altered.iter().map(|it| {
        let entity = entity_of(it.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
        (entity, (it.error_code, &it.error_message))
    }));

    let results = changes.iter().map(|(entity, _)| altered.get(entity).copied());
    Ok(results.map(|result| peer.check_element("the quota was not changed", result)).collect())
}

fn entry(entity: &QuotaEntity, values: &Values<'_>) -> EntryData {
    let parts = entity.parts().map(|(kind, name)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    });
    let changes = values.iter().map(|(name, value)| {
        OpData::default()
            .with_key(text(name))
            .with_value(value.unwrap_or_default())
            .with_remove(value.is_none())
    });
    EntryData::default().with_entity(parts.collect()).with_ops(changes.collect())
}
