//! `ketcd completions` and `ketcd man`: both are made from the same definitions as the help.

use std::path::{Path, PathBuf};

use clap::CommandFactory as _;
use clap_complete::Shell;
use ketcd_base::sys::files::small_file;

use crate::Cli;
use crate::prelude::*;

/// Options of `ketcd completions`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd completions bash > /etc/bash_completion.d/ketcd
  ketcd completions zsh > /usr/local/share/zsh/site-functions/_ketcd
  ketcd completions fish > ~/.config/fish/completions/ketcd.fish")]
pub struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

/// Options of `ketcd man`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd man | man -l -
  ketcd man topic create | man -l -
  ketcd man --directory /usr/local/share/man/man1")]
pub struct ManArgs {
    /// The command whose page is printed [default: the page of ketcd]
    command: Vec<String>,
    /// Write the pages of all commands to a directory
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    directory: Option<PathBuf>,
}

/// Runs `ketcd completions`.
pub async fn completions(args: CompletionsArgs) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "ketcd", &mut script);
    output::file(&String::from_utf8_lossy(&script))
}

/// Runs `ketcd man`.
pub async fn man(args: ManArgs) -> Outcome {
    let mut command = Cli::command();
    // Sets the full names of the commands below.
    command.build();
    if let Some(directory) = &args.directory {
        return write_pages(&command, directory);
    }
    let mut of = &command;
    for name in &args.command {
        of = of.find_subcommand(name).ok_or_else(|| {
            Error::invalid(format!("{} has no command {name:?}", of.get_name()))
                .help("list the commands: ketcd --help")
        })?;
    }
    output::file(&page(of)?)
}

fn page(command: &clap::Command) -> Outcome<String> {
    let mut page = Vec::new();
    let source = concat!("ketcd ", env!("CARGO_PKG_VERSION"));
    clap_mangen::Man::new(command.clone()).source(source).render(&mut page)?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

/// Writes the manual pages of a command and of all its subcommands.
fn write_pages(command: &clap::Command, directory: &Path) -> Outcome {
    let name = command.get_display_name().unwrap_or_else(|| command.get_name());
    let file = directory.join(format!("{name}.1"));
    let page = page(command)?;
    small_file::create_directory_of(&file)
        .and_then(|()| small_file::replace_unsynced(&file, page.as_bytes()))
        .map_err(|error| Error::failure(error.to_string()).at(file.display()))?;
    command.get_subcommands().try_for_each(|below| write_pages(below, directory))
}
