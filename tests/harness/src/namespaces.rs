//! Runs a program as if it had a machine of its own, so that it can use fixed ports.

use std::process::{Command, Stdio};

use crate::{TIMEOUT, process};

/// A command whose arguments name a program. That becomes process 1 of new namespaces for network, host name,
/// mounts and processes, and all processes there end with it. It must bring up the loopback interface, which
/// is the only one. The error says why this is impossible.
pub fn command() -> Result<Command, String> {
    let is_possible =
        unshare().arg("true").stderr(Stdio::null()).status().is_ok_and(|status| status.success());
    is_possible.then(unshare).ok_or_else(|| "unshare cannot make namespaces here".to_owned())
}

fn unshare() -> Command {
    let mut command = process::command("timeout");
    // A script waits several times. Without --foreground, it would leave the process group that ends with the
    // test program.
    command.args(["--foreground", "--signal=KILL", &(3 * TIMEOUT).as_secs().to_string()]);
    command.args(["unshare", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
    command
}
