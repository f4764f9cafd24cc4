//! `ketcd acl`: ACLs, over Kafka's protocol.

use ketcd_client::requests::acls::{self, Filter};
use ketcd_operations::acl::word;
use ketcd_operations::acl::{AclRow, rows};
use ketcd_security::Principal;
use ketcd_security::authorizer::{
    ANY, Acl, AclEntry, CLUSTER, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use crate::prelude::*;

commands! {
    /// The commands of `ketcd acl`.
    AclCommand {
        /// Allow or deny operations on a topic, a group, a transactional id or the cluster
        Add(AddArgs) => add,
        /// List ACLs
        List(ListArgs) => list,
        /// Delete ACLs
        Delete(DeleteArgs) => delete,
    }
}

/// The resource of an ACL.
#[derive(Debug, Clone, clap::Args)]
#[group(multiple = false)]
struct ResourceArgs {
    /// Topic; * for all
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Group; * for all
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Transactional id; * for all
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
}

impl ResourceArgs {
    fn get(&self) -> Option<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = named.into_iter().find_map(|(kind, name)| Some((kind, name.as_deref()?)));
        named.or(self.cluster.then_some((ResourceType::Cluster, CLUSTER)))
    }
}

/// The name of a user; `User:NAME`, as Kafka's tools write it, is the same.
pub fn user(text: &str) -> Result<String, !> {
    Ok(text.strip_prefix("User:").unwrap_or(text).to_owned())
}

/// Options of `ketcd acl add`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd acl add --user alice --topic orders --operation read,write
  ketcd acl add --user alice --group billing- --prefixed --operation read
  ketcd acl add --user '*' --topic secret --operation all --deny

Operations: all, read, write, create, delete, alter, describe, cluster-action, describe-configs, \
alter-configs, idempotent-write. A consumer needs read on its topics and its group, a producer write on its \
topics.")]
pub struct AddArgs {
    /// User; * for all
    #[arg(long, value_name = "USER", value_parser = user)]
    user: String,
    #[command(flatten)]
    resource: ResourceArgs,
    /// Match all resources whose names start with this name (pattern type PREFIXED)
    #[arg(long)]
    prefixed: bool,
    /// Operations, separated by commas
    #[arg(long, value_name = "OPERATION", required = true, value_delimiter = ',', value_parser = operation)]
    operation: Vec<Operation>,
    /// Deny instead of allow
    #[arg(long)]
    deny: bool,
    /// Only for clients with this IP address, or in a subnet such as 10.1.0.0/16
    #[arg(long, value_name = "ADDRESS", default_value = ANY)]
    host: String,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Options of `ketcd acl list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd acl list
  ketcd acl list --user alice
  ketcd acl list --topic orders

With a resource, the list also has the prefixes and wildcards that apply to it.")]
pub struct ListArgs {
    /// Only the ACLs of this user
    #[arg(long, value_name = "USER", value_parser = user)]
    user: Option<String>,
    #[command(flatten)]
    resource: ResourceArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd acl delete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd acl delete --user alice --topic orders --operation write
  ketcd acl delete --user alice --group billing- --prefixed --operation read --yes
  ketcd acl delete --user alice

With --operation, the command undoes the `ketcd acl add` that has the same options. Without it, the command \
deletes all ACLs that match, also those that deny. It lists the ACLs before it asks.")]
pub struct DeleteArgs {
    /// Delete the ACLs of this user
    #[arg(long, value_name = "USER", value_parser = user)]
    user: String,
    #[command(flatten)]
    resource: ResourceArgs,
    /// Only the ACLs for which the name is a prefix (pattern type PREFIXED)
    #[arg(long)]
    prefixed: bool,
    /// Only the ACLs that `ketcd acl add` creates with these operations and the same other options
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', value_parser = operation)]
    operation: Vec<Operation>,
    /// Only the ACLs that deny
    #[arg(long)]
    deny: bool,
    /// Only the ACLs with this host, as `ketcd acl list -o wide` shows it
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl DeleteArgs {
    /// Whether the command deletes this ACL of the user. With `--operation`, an option that is missing has
    /// the value that it has for `ketcd acl add`. Without it, a missing option matches every value.
    fn selects(&self, acl: &Acl) -> bool {
        let (resource, entry) = acl;
        let is_exact = !self.operation.is_empty();
        let flag_matches = |is_given: bool, is_so: bool| is_given == is_so || !(is_given || is_exact);
        let host = self.host.as_deref().or(is_exact.then_some(ANY));

        self.resource.get().is_none_or(|(kind, name)| resource.kind == kind && resource.name == name)
            && flag_matches(self.prefixed, resource.pattern == PatternType::Prefixed)
            && flag_matches(self.deny, entry.permission == Permission::Deny)
            && host.is_none_or(|host| entry.host == host)
            && (!is_exact || self.operation.contains(&entry.operation))
    }

    /// Whether an ACL that stays still allows, or with `--deny` denies, an operation that is taken back.
    fn is_outlived_by(&self, entry: &AclEntry) -> bool {
        self.deny == (entry.permission == Permission::Deny)
            && self.operation.iter().any(|operation| [*operation, Operation::All].contains(&entry.operation))
    }
}

pub fn operation(text: &str) -> Result<Operation, String> {
    // Kafka writes `DescribeConfigs` and `DESCRIBE_CONFIGS`.
    let letters = |name: &str| name.to_ascii_lowercase().replace(['-', '_'], "");
    let found = Operation::ALL.iter().find(|operation| letters(&word(operation)) == letters(text));
    found.copied().ok_or_else(|| {
        format!("operations are {}", Operation::ALL.iter().map(word).collect::<Vec<_>>().join(", "))
    })
}

fn principal(user: &str) -> String {
    Principal::user(user).to_string()
}

async fn add(args: AddArgs) -> Outcome {
    let Some((kind, name)) = args.resource.get() else {
        return Err(Error::invalid("the resource is missing")
            .help("add --topic, --group, --transactional-id or --cluster"));
    };
    let mut cluster = connect(&args.connect).await?;
    let pattern = if args.prefixed { PatternType::Prefixed } else { PatternType::Literal };
    let permission = if args.deny { Permission::Deny } else { Permission::Allow };
    let resource = ResourcePattern { kind, pattern, name: name.to_owned() };
    let new = args.operation.iter().map(|&operation| {
        let entry =
            AclEntry { principal: principal(&args.user), host: args.host.clone(), operation, permission };
        (resource.clone(), entry)
    });
    acls::create(&mut cluster.first, &Vec::from_iter(new)).await?;
    let operations = args.operation.iter().map(word).collect::<Vec<_>>().join(", ");
    output::line(format!("{} {operations} on {} {name} for {}", word(&permission), word(&kind), args.user))
}

/// The columns of [`cells`], before the one for the host.
const HEADINGS: [&str; 6] = ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN"];

fn cells(it: &AclRow) -> serde_json::Value {
    json!([it.principal, it.permission, it.operation, it.resource, it.name, it.pattern, it.host])
}

async fn list(args: ListArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let filter = Filter { resource: args.resource.get(), principal: args.user.as_deref().map(principal) };
    let table = Table::new(&HEADINGS).wide(&["HOST"]).if_empty("no ACLs");
    args.common.output.list(&rows(&mut cluster, &filter).await?, table, cells)
}

async fn delete(args: DeleteArgs) -> Outcome {
    let mut cluster = connect_to_delete(&args.connect).await?;
    let filter = Filter { resource: args.resource.get(), principal: Some(principal(&args.user)) };
    let listed = acls::list(&mut cluster.first, &filter).await?;
    let (mut selected, mut others): (Vec<_>, Vec<_>) = listed.into_iter().partition(|acl| args.selects(acl));
    // ORDER: denials go last, so that the user never has a permission that it had neither before nor after.
    selected.sort_by_key(|(_, entry)| entry.permission == Permission::Deny);
    others.retain(|(_, entry)| args.is_outlived_by(entry));

    show("these ACLs stay, and also cover that operation:", &others);
    show("to be deleted:", &selected);
    let mut deleted = 0;
    if !selected.is_empty() {
        confirm(args.yes, &format!("delete {} of {}", count(selected.len(), "ACL"), args.user))?;
        deleted = acls::delete(&mut cluster.first, &selected).await?;
    }
    output::line(format!("deleted {}", count(deleted, "ACL")))
}

/// Prints ACLs on stderr below a title, unless there are none.
fn show(title: &str, acls: &[Acl]) {
    if acls.is_empty() {
        return;
    }
    let table = Table::new(&HEADINGS).wide(&["HOST"]);
    message!("{title}");
    output::messages(&table.rows(acls, |acl| cells(&acl.clone().into())).render(Format::Wide));
}
