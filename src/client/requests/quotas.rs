//! Lists and changes client quotas (KIP-546).

use std::collections::BTreeMap;

use ketcd_base::types::quota::{QuotaEntity, QuotaName};

use super::{AdminError, text};
use crate::BrokerConn;
use crate::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use crate::messages::describe_client_quotas_request::ComponentData;
use crate::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

/// Match types of a component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;

/// Values by entity and by Kafka's name of the quota.
pub type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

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
        let [user, client_id, ip] =
            [QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP].map(|kind| {
                let part = entry.entity.iter().find(|part| part.entity_type.as_str() == kind)?;
                let name = part.entity_name.as_ref();
                Some(name.map_or(QuotaName::Default, |name| QuotaName::Is(name.to_string())))
            });
        let quotas = entry.values.iter().map(|quota| (quota.key.to_string(), quota.value)).collect();
        (QuotaEntity { user, client_id, ip }, quotas)
    });
    Ok(entries.collect())
}

/// Changes the values of quotas; `None` removes one. With `validate_only`, the broker only checks the
/// changes.
pub async fn alter(
    peer: &mut BrokerConn,
    entity: &QuotaEntity,
    changes: &[(&str, Option<f64>)],
    validate_only: bool,
) -> Result<(), AdminError> {
    let parts = entity.parts().map(|(kind, name)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    });
    let changes = changes.iter().map(|(name, value)| {
        OpData::default()
            .with_key(text(name))
            .with_value(value.unwrap_or_default())
            .with_remove(value.is_none())
    });
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(changes.collect());
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let response = peer.call(&request.with_validate_only(validate_only)).await?;
    response
        .entries
        .iter()
        .try_for_each(|it| peer.check("the quota was not changed", it.error_code, &it.error_message))
}
