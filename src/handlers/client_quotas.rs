//! AlterClientQuotas (key 49) and DescribeClientQuotas (key 48), both v0-1 (KIP-546).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_client_quotas_response::{
    EntityData as EntityResult, EntryData as EntryResult,
};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{
    EntityData as DescribedEntity, EntryData as DescribedEntry, ValueData,
};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
};
use ketcd_base::types::MaybeFuture;
use ketcd_base::types::quota::{Quota, QuotaEntity, QuotaName};
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::with_outcome;
use super::dispatch::wire::text;

impl AsyncApi for AlterClientQuotasRequest {
    const VERSIONS: Versions = 0..=1;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let deadline = Deadline::without_timeout();
        let altered =
            each(&self.entries, |entry| alter(&context, &access, entry, self.validate_only, deadline));
        AlterClientQuotasResponse::default().with_entries(altered.await)
    }
}

/// The result for `entry`, without an error.
fn result(entry: &EntryData) -> EntryResult {
    let parts = entry.entity.iter().map(|part| {
        let part_of_result = EntityResult::default().with_entity_type(part.entity_type.clone());
        part_of_result.with_entity_name(part.entity_name.clone())
    });
    let mut parts: Vec<_> = parts.collect();
    // As DescribeClientQuotas: the client id is before the user.
    parts.sort_by(|a, b| a.entity_type.cmp(&b.entity_type));
    EntryResult::default().with_entity(parts).with_error_message(None)
}

async fn alter(
    context: &RequestContext,
    access: &Access,
    entry: &EntryData,
    validate_only: bool,
    deadline: Deadline,
) -> EntryResult {
    let altered = async {
        access.cluster(Operation::AlterConfigs)?;
        let entity = entity_of(&entry.entity)?;
        if validate_only {
            return changed(&entity, &BTreeMap::new(), &entry.ops).map(drop);
        }

        deadline.start_element()?;
        let of = entity.clone();
        let changes = entry.ops.clone();
        let change = move |current: &BTreeMap<String, String>| changed(&of, current, &changes);
        context.broker.auth.alter_quotas(entity, change, &context.who()).await
    };
    with_outcome!(result(entry), altered.await)
}

/// The quotas of `entity` after the changes.
fn changed(
    entity: &QuotaEntity,
    current: &BTreeMap<String, String>,
    changes: &[OpData],
) -> Result<BTreeMap<String, String>, ApiError> {
    let mut quotas = current.clone();
    for OpData { key, value, remove, .. } in changes {
        let quota = Quota::named(key);
        let Some(quota) = quota.filter(|quota| entity.ip.is_some() == (*quota == Quota::Connections)) else {
            return Err(ApiError::invalid(format!("the entity cannot have a quota {key}")));
        };
        if *remove {
            quotas.remove(quota.name());
            continue;
        }
        if !value.is_finite() || *value <= 0.0 {
            return Err(ApiError::invalid(format!("{key}={value}: a quota must be greater than 0")));
        }
        let has_fraction = matches!(quota, Quota::RequestPercentage | Quota::ControllerMutations);
        if !has_fraction && value.fract() != 0.0 {
            return Err(ApiError::invalid(format!("{key}={value}: this quota must be a whole number")));
        }
        quotas.insert(quota.name().to_owned(), value.to_string());
    }
    Ok(quotas)
}

/// Match types of a component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

impl Api for DescribeClientQuotasRequest {
    const VERSIONS: Versions = 0..=1;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let response = DescribeClientQuotasResponse::default().with_error_message(None);
        let components = &self.components;
        let strict = self.strict;
        let allowed = access.cluster(Operation::DescribeConfigs).map_err(ApiError::from);
        if let Err(error) = allowed.and_then(|()| check_filter(components)) {
            let response = response.with_entries(None).with_error_message(error.text());
            return MaybeFuture::Ready(response.with_error_code(error.code.code()));
        }
        let image = context.broker.image();
        let entries = image.quotas().filter(|(entity, _)| selects(components, strict, entity));
        let entries = entries.map(|(entity, quotas)| described(entity, quotas));
        MaybeFuture::Ready(response.with_entries(Some(entries.collect())))
    }
}

/// Checks that the components of a filter can select an entity.
fn check_filter(components: &[ComponentData]) -> Result<(), ApiError> {
    let mut kinds = BTreeSet::new();
    for component in components {
        check_component(component)?;
        let kind = component.entity_type.as_str();
        if !kinds.insert(kind) {
            return Err(ApiError::invalid(format!("the filter has more than one {kind}")));
        }
    }

    if kinds.contains(QuotaEntity::IP) && kinds.len() > 1 {
        return Err(ApiError::invalid("a filter cannot combine an ip with a user or a client-id"));
    }
    Ok(())
}

fn check_component(component: &ComponentData) -> Result<(), ApiError> {
    let kind = component.entity_type.as_str();
    if kind.is_empty() {
        return Err(ApiError::invalid("a component of the filter has no entity type"));
    }
    if ![QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP].contains(&kind) {
        let message = format!("{kind} is not one of user, client-id and ip");
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }

    let is_valid = match component.match_type {
        EXACT => component._match.is_some(),
        DEFAULT | ANY => component._match.is_none(),
        _ => false,
    };
    if is_valid { Ok(()) } else { Err(ApiError::invalid(format!("the filter for {kind} is invalid"))) }
}

/// Whether an entity has a part for each component, and with `strict` no others.
fn selects(components: &[ComponentData], strict: bool, entity: &QuotaEntity) -> bool {
    let parts: BTreeMap<&str, Option<&str>> = entity.parts().collect();
    let matches = |component: &ComponentData| {
        let part = parts.get(component.entity_type.as_str());
        part.is_some_and(|name| component.match_type == ANY || *name == component._match.as_deref())
    };
    components.iter().all(matches) && (!strict || parts.len() == components.len())
}

fn described(entity: &QuotaEntity, quotas: &BTreeMap<String, String>) -> DescribedEntry {
    let parts = entity.parts().map(|(kind, name)| {
        DescribedEntity::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    });
    let values = quotas.iter().filter_map(|(key, value)| {
        Some(ValueData::default().with_key(text(key)).with_value(value.parse().ok()?))
    });
    DescribedEntry::default().with_entity(parts.collect()).with_values(values.collect())
}

/// The entity with these parts: each has one of Kafka's entity types, and a name or `None` for the default.
fn entity_of(parts: &[EntityData]) -> Result<QuotaEntity, ApiError> {
    let invalid = |message: String| ApiError::invalid(message);
    let mut entity = QuotaEntity::default();
    for EntityData { entity_type: kind, entity_name: name, .. } in parts {
        let part = match kind.as_str() {
            QuotaEntity::USER => &mut entity.user,
            QuotaEntity::CLIENT_ID => &mut entity.client_id,
            QuotaEntity::IP => &mut entity.ip,
            other => return Err(invalid(format!("{other} is not one of user, client-id and ip"))),
        };
        let name = match name {
            None => QuotaName::Default,
            Some(name) if name.is_empty() => return Err(invalid(format!("the {kind} has no name"))),
            Some(name) => QuotaName::Is(name.to_string()),
        };
        if part.replace(name).is_some() {
            return Err(invalid(format!("the entity has more than one {kind}")));
        }
    }
    match &entity {
        QuotaEntity { user: None, client_id: None, ip: None } => Err(invalid("the entity is empty".into())),
        QuotaEntity { ip: Some(_), user, client_id } if user.is_some() || client_id.is_some() => {
            Err(invalid("an ip cannot be combined with a user or a client-id".into()))
        }
        QuotaEntity { ip: Some(QuotaName::Is(ip)), .. } => match ip.parse::<IpAddr>() {
            Ok(ip) => {
                let ip = Some(QuotaName::Is(ip.to_canonical().to_string()));
                Ok(QuotaEntity { ip, ..QuotaEntity::default() })
            }
            Err(_) => Err(invalid(format!("{ip} is not an IP address"))),
        },
        _ => Ok(entity),
    }
}
