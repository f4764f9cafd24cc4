//! `kafka-acls`.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_client::requests::acls::{self, Filter};
use ketcd_operations::acl::word;
use ketcd_security::authorizer::{
    ANY, AclEntry, CLUSTER, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use super::connection::ServerArgs;
use crate::prelude::*;
use crate::security::acl::operation;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").required(true))]
#[command(group = clap::ArgGroup::new("resource").multiple(true))]
#[command(group = clap::ArgGroup::new("whom").multiple(true).conflicts_with("list"))]
#[allow(clippy::struct_excessive_bools, reason = "they are the flags of Kafka's tool")]
pub struct AclsArgs {
    /// Add ACLs
    #[arg(long, group = "action", requires_all = ["resource", "whom"])]
    add: bool,
    /// Remove ACLs; without a principal, all of the resources
    #[arg(long, group = "action", requires_all = ["resource", "force"])]
    remove: bool,
    /// Print ACLs
    #[arg(long, group = "action")]
    list: bool,
    /// Confirm --remove
    #[arg(long)]
    force: bool,
    /// A topic (repeatable, as are the other resources, principals, hosts and operations)
    #[arg(long, group = "resource")]
    topic: Vec<String>,
    /// A group
    #[arg(long, group = "resource")]
    group: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID", group = "resource")]
    transactional_id: Vec<String>,
    /// The cluster
    #[arg(long, group = "resource")]
    cluster: bool,
    /// literal or prefixed
    #[arg(long, value_name = "TYPE", default_value = "literal", value_parser = pattern_type)]
    resource_pattern_type: PatternType,
    /// Who is allowed
    #[arg(long, value_name = "User:NAME", group = "whom")]
    allow_principal: Vec<String>,
    /// Who is denied
    #[arg(long, value_name = "User:NAME", group = "whom")]
    deny_principal: Vec<String>,
    /// From where that is allowed
    #[arg(long, value_name = "ADDRESS", default_value = ANY, requires = "allow_principal")]
    allow_host: Vec<String>,
    /// From where that is denied
    #[arg(long, value_name = "ADDRESS", default_value = ANY, requires = "deny_principal")]
    deny_host: Vec<String>,
    /// An operation
    #[arg(long, default_value = "All", value_parser = operation, requires = "whom")]
    operation: Vec<Operation>,
    /// The operations that a producer needs
    #[arg(long, requires_all = ["topic", "whom"], conflicts_with_all = ["operation", "deny_principal"])]
    producer: bool,
    /// Also IdempotentWrite on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// The operations that a consumer needs
    #[arg(
        long,
        requires_all = ["topic", "group", "whom"],
        conflicts_with_all = ["operation", "deny_principal"]
    )]
    consumer: bool,
    /// List only the ACLs of this principal
    #[arg(long, value_name = "User:NAME", conflicts_with_all = ["add", "remove"])]
    principal: Option<String>,
    #[command(flatten)]
    server: ServerArgs,
}

type Entries = BTreeSet<AclEntry>;
type Acls = BTreeMap<ResourcePattern, Entries>;

fn pattern_type(text: &str) -> Result<PatternType, &'static str> {
    let found = PatternType::ALL.into_iter().find(|pattern| pattern.name().eq_ignore_ascii_case(text));
    found.ok_or("ketcd's version of this tool has literal and prefixed")
}

impl AclsArgs {
    fn resources(&self) -> Vec<ResourcePattern> {
        let mut resources = Vec::new();
        for (kind, names) in [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ] {
            let pattern = self.resource_pattern_type;
            resources.extend(names.iter().map(|name| ResourcePattern {
                kind,
                pattern,
                name: name.trim().to_owned(),
            }));
        }
        if self.cluster || self.idempotent {
            resources.push(ResourcePattern {
                kind: ResourceType::Cluster,
                pattern: PatternType::Literal,
                name: CLUSTER.to_owned(),
            });
        }
        resources
    }

    fn operations(&self, kind: ResourceType) -> Vec<Operation> {
        use Operation::{Create, Describe, IdempotentWrite, Read, Write};

        if !self.producer && !self.consumer {
            return self.operation.clone();
        }
        let of_producer: &[_] = match kind {
            ResourceType::Topic if self.producer => &[Write, Describe, Create],
            ResourceType::TransactionalId if self.producer => &[Write, Describe],
            ResourceType::Cluster if self.idempotent => &[IdempotentWrite],
            _ => &[],
        };
        let of_consumer: &[_] = match kind {
            ResourceType::Topic if self.consumer => &[Read, Describe],
            ResourceType::Group if self.consumer => &[Read],
            _ => &[],
        };
        [of_producer, of_consumer].concat()
    }

    fn entries(&self, kind: ResourceType) -> Entries {
        let mut entries = Entries::new();
        for (permission, principals, hosts) in [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ] {
            for principal in principals {
                for host in hosts {
                    let entry = |operation| AclEntry {
                        principal: principal.trim().to_owned(),
                        host: host.clone(),
                        operation,
                        permission,
                    };
                    entries.extend(self.operations(kind).into_iter().map(entry));
                }
            }
        }
        entries
    }
}

pub async fn run(args: AclsArgs) -> Outcome {
    let mut cluster = args.server.connect().await?;
    if args.add {
        add(&mut cluster, &args).await
    } else if args.remove {
        remove(&mut cluster, &args).await
    } else {
        list(&mut cluster, &args).await
    }
}

async fn add(cluster: &mut Cluster, args: &AclsArgs) -> Outcome {
    for resource in args.resources() {
        let entries = args.entries(resource.kind);
        print("Adding", &resource, &entries)?;
        let new = Vec::from_iter(entries.into_iter().map(|entry| (resource.clone(), entry)));
        acls::create(&mut cluster.first, &new).await?;
    }
    Ok(())
}

async fn remove(cluster: &mut Cluster, args: &AclsArgs) -> Outcome {
    let removes_all = args.allow_principal.is_empty() && args.deny_principal.is_empty();
    for (resource, entries) in current(cluster, args).await? {
        let named = args.entries(resource.kind);
        let removed = entries.into_iter().filter(|entry| removes_all || named.contains(entry));
        let removed = Vec::from_iter(removed.map(|entry| (resource.clone(), entry)));
        acls::delete(&mut cluster.first, &removed).await?;
    }
    Ok(())
}

async fn list(cluster: &mut Cluster, args: &AclsArgs) -> Outcome {
    if let Some(principal) = &args.principal {
        output::line(format!("ACLs for principal `{principal}`"))?;
    }
    current(cluster, args)
        .await?
        .iter()
        .try_for_each(|(resource, entries)| print("Current", resource, entries))
}

/// The ACLs of the named resources, or of all.
async fn current(cluster: &mut Cluster, args: &AclsArgs) -> Outcome<Acls> {
    let named = args.resources();
    let filter = Filter { principal: args.principal.clone(), ..Filter::default() };

    let mut found = Acls::new();
    for (resource, entry) in acls::list(&mut cluster.first, &filter).await? {
        if named.is_empty() || named.contains(&resource) {
            found.entry(resource).or_default().insert(entry);
        }
    }
    Ok(found)
}

fn print(
    verb: &str,
    ResourcePattern { kind, pattern, name }: &ResourcePattern,
    entries: &Entries,
) -> Outcome {
    if entries.is_empty() {
        return Ok(());
    }

    let mut screen = Screen::line(format!(
        "{verb} ACLs for resource `ResourcePattern(resourceType={}, name={name}, patternType={})`:",
        in_capitals(kind),
        in_capitals(pattern)
    ));
    for AclEntry { principal, host, operation, permission } in entries {
        let entry = format!(
            "(principal={principal}, host={host}, operation={}, permissionType={})",
            in_capitals(operation),
            in_capitals(permission)
        );
        screen += Screen::fields(&[String::new(), entry]);
    }
    output::text(&screen.and(""))
}

fn in_capitals(value: &impl Serialize) -> String {
    word(value).to_ascii_uppercase().replace('-', "_")
}
