//! Whose values `kafka-configs` changes or describes.

use std::ffi::OsString;

use clap::ValueEnum as _;
use clap::builder::NonEmptyStringValueParser;
use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_client::requests::configs::Resource;
use ketcd_operations::{Error, Outcome};

/// Kafka's name for the default entity.
const DEFAULT: &str = "<default>";

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum EntityType {
    Topics,
    Brokers,
    BrokerLoggers,
    Groups,
    Users,
    Clients,
    Ips,
}

impl EntityType {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topics => "topic",
            Self::Brokers => "broker",
            Self::BrokerLoggers => "broker-logger",
            Self::Groups => "group",
            Self::Users => "user",
            Self::Clients => "client",
            Self::Ips => "ip",
        }
    }

    pub const fn has_quotas(self) -> bool {
        matches!(self, Self::Users | Self::Clients | Self::Ips)
    }

    pub fn resource(self, name: &QuotaName) -> Outcome<Resource> {
        let broker =
            |id: &str| id.parse().map_err(|_| Error::invalid(format!("{id:?} is not the id of a broker")));
        match (self, name) {
            (Self::Topics, QuotaName::Is(name)) => Ok(Resource::Topic(name.clone())),
            (Self::Groups, QuotaName::Is(name)) => Ok(Resource::Group(name.clone())),
            (Self::Brokers, QuotaName::Is(id)) => broker(id).map(Resource::Broker),
            (Self::BrokerLoggers, QuotaName::Is(id)) => broker(id).map(Resource::BrokerLoggers),
            (Self::Brokers, QuotaName::Default) => Ok(Resource::AllBrokers),
            _ => Err(Error::invalid(format!("there is no default {}", self.name()))),
        }
    }
}

/// [`expand_short_forms`] has replaced all other options for entities.
#[derive(Debug, clap::Args)]
pub struct EntityArgs {
    /// Twice for the clients of a user. --topic NAME, --user-defaults and the like give both type and name
    #[arg(long, value_name = "TYPE", required = true)]
    entity_type: Vec<EntityType>,
    /// One for each type, or --entity-default in its place
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    entity_name: Vec<String>,
}

/// Types and names belong together by their order, which clap keeps only within one option.
pub fn expand_short_forms(argument: OsString) -> Vec<OsString> {
    let default = || format!("--entity-name={DEFAULT}").into();
    let option = argument.to_str().and_then(|text| text.strip_prefix("--")).unwrap_or_default();
    if option == "entity-default" {
        return vec![default()];
    }

    for kind in EntityType::value_variants() {
        let name = match option.strip_prefix(kind.name()) {
            Some("-defaults") => default(),
            Some(value) if value.is_empty() || value.starts_with('=') => {
                format!("--entity-name{value}").into()
            }
            _ => continue,
        };
        return vec![format!("--entity-type={}s", kind.name()).into(), name];
    }
    vec![argument]
}

impl EntityArgs {
    pub fn get(&self) -> Outcome<Entity> {
        use EntityType::{Clients, Users};

        let mut names = self
            .entity_name
            .iter()
            .map(|name| if name == DEFAULT { QuotaName::Default } else { QuotaName::Is(name.clone()) });
        let mut part = |kind| Part { kind, name: names.next() };
        let entity = match *self.entity_type {
            [kind] => Entity { first: part(kind), second: None },
            [first @ Users, second @ Clients] | [first @ Clients, second @ Users] => {
                Entity { first: part(first), second: Some(part(second)) }
            }
            _ => return Err(Error::invalid("only the entity types users and clients can be combined")),
        };

        if names.next().is_some() {
            return Err(Error::invalid("there are more entity names than types"));
        }
        Ok(entity)
    }
}

pub struct Entity {
    pub first: Part,
    pub second: Option<Part>,
}

pub struct Part {
    pub kind: EntityType,
    /// `None` stands for each one.
    pub name: Option<QuotaName>,
}

impl Entity {
    fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.first).chain(&self.second)
    }

    fn part(&self, kind: EntityType) -> Option<&Part> {
        self.parts().find(|part| part.kind == kind)
    }

    /// The name of the first part, if all have one.
    pub fn name_to_alter(&self) -> Outcome<&QuotaName> {
        let name = self.first.name.as_ref().filter(|_| self.parts().all(|part| part.name.is_some()));
        name.ok_or_else(|| Error::invalid("--alter needs --entity-name or --entity-default for each type"))
    }

    pub fn of_quotas(&self) -> QuotaEntity {
        let name = |kind| self.part(kind)?.name.clone();
        QuotaEntity {
            user: name(EntityType::Users),
            client_id: name(EntityType::Clients),
            ip: name(EntityType::Ips),
        }
    }

    pub fn includes(&self, other: &QuotaEntity) -> bool {
        let matches = |kind, name: &Option<QuotaName>| match self.part(kind) {
            Some(part) => name.is_some() && (part.name.is_none() || part.name == *name),
            None => name.is_none(),
        };
        matches(EntityType::Users, &other.user)
            && matches(EntityType::Clients, &other.client_id)
            && matches(EntityType::Ips, &other.ip)
    }
}
