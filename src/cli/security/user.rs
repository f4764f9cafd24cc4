//! `ketcd user`: users with SCRAM credentials (KIP-554).

use std::path::{Path, PathBuf};

use ketcd_base::sys;
use ketcd_base::types::random;
use ketcd_client::requests::users;
use ketcd_operations::user::all;
use ketcd_security::password_in_first_line;

use crate::prelude::*;
use crate::terminal::input;

commands! {
    /// The commands of `ketcd user`.
    UserCommand {
        /// Create a user, or change the password of an existing one
        Add(AddArgs) => add,
        /// List the users
        List(ListArgs) => list,
        /// Delete users
        Delete(DeleteArgs) => delete,
    }
}

/// Options of `ketcd user add`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd user add alice                              # prints a new password
  ketcd user add alice --password-file secret.txt
  pass show kafka/alice | ketcd user add alice --password-file -
  ketcd user add alice --replace                    # a new password for an existing user

The user can authenticate with SCRAM-SHA-256, SCRAM-SHA-512, and PLAIN.")]
pub struct AddArgs {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: String,
    /// File with the password in its first line; - reads it from stdin [default: a new password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Change the password if the user exists
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Options of `ketcd user list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ketcd user list\n  ketcd user list -o json")]
pub struct ListArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd user delete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Open connections of the users stay open. Their ACLs stay too.

Examples:
  ketcd user delete alice
  ketcd user delete alice bob --yes")]
pub struct DeleteArgs {
    /// Names of the users
    #[arg(value_name = "USER", required = true)]
    users: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

async fn add(args: AddArgs) -> Outcome {
    let given = args.password_file.as_deref().map(read_password).transpose()?;
    let password = given.clone().unwrap_or_else(|| random::uuid().simple().to_string());
    let mut cluster = connect(&args.connect).await?;
    if !args.replace && users::list(&mut cluster.first).await?.contains_key(&args.user) {
        return Err(Error::failure(format!("the user {:?} exists", args.user))
            .help("change its password with --replace"));
    }
    users::set_password(&mut cluster.first, &args.user, &password).await?;
    let shown = if given.is_some() { "set" } else { &password };
    output::line(format!("{}: the password is {shown}", args.user))
}

fn read_password(path: &Path) -> Outcome<String> {
    let text = if path.as_os_str() == "-" { input::stdin_text() } else { sys::files::read::text(path) };
    let text = text.map_err(|error| Error::invalid(format!("{}: {error}", path.display())))?;
    let password = password_in_first_line(&text);
    if password.is_empty() { Err(Error::invalid("the password is empty")) } else { Ok(password.to_owned()) }
}

async fn list(args: ListArgs) -> Outcome {
    let users = all(&mut connect(&args.common.connect).await?).await?;
    let table = Table::new(&["USER", "MECHANISMS"]).if_empty("no users");
    args.common.output.list(&users, table, |it| json!([it.user, it.mechanisms.join(", ")]))
}

async fn delete(args: DeleteArgs) -> Outcome {
    let mut cluster =
        connect_and_confirm(&args.connect, args.yes, &format!("delete {}", args.users.join(", "))).await?;
    let mut known = users::list(&mut cluster.first).await?;
    if let Some(user) = args.users.iter().find(|user| !known.contains_key(*user)) {
        return Err(
            Error::failure(format!("there is no user {user:?}")).help("list the users: ketcd user list")
        );
    }
    known.retain(|user, _| args.users.contains(user));
    for (user, hashes) in &known {
        users::delete(&mut cluster.first, user, hashes).await?;
    }
    output::text(&args.users.iter().map(|user| format!("deleted {user}")).collect())
}
