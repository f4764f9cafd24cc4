//! Kills a process after each of its steps: the system calls that change files or send something.

use std::os::unix::process::ExitStatusExt as _;

use crate::process::command;
use crate::{program, skip};

/// System calls that change files, or send changes to etcd.
const STEPS: &str = "write,writev,pwrite64,pwritev,pwritev2,sendto,sendmsg,rename,renameat,renameat2,unlink,\
    unlinkat,link,linkat,mkdir,mkdirat,rmdir,ftruncate,fallocate,fsync,fdatasync,msync,copy_file_range,\
    fchmod,fchown";
/// How long `strace` delays each step. In this time, `kill.sh` kills the process; if it is late, the process
/// ends some steps later.
const DELAY: &str = "1ms";
/// More steps than any of these commands has.
const STEPS_MAX: usize = 20_000;
/// After one of so many steps, the process is killed. `make steps` sets `KETCD_STEPS` to 1.
const STRIDE: usize = 61;

/// Calls `attempt` with a program that kills a command after its first, second, ... step, until the command
/// completes.
pub fn at_every_step(mut attempt: impl FnMut(&[String]) -> bool) {
    let stride = std::env::var("KETCD_STEPS").map_or(STRIDE, |stride| stride.parse().unwrap());
    let mut steps = (1..STEPS_MAX).step_by(stride);
    let last = steps.find(|step| {
        let kill = format!("|sh '{}/src/steps/kill.sh' {step}", env!("CARGO_MANIFEST_DIR"));
        let trace = format!("trace=execve,{STEPS}");
        let delay = format!("inject={STEPS}:delay_enter={DELAY}");
        attempt(&["strace", "-f", "-y", "-qq", "-o", &kill, "-e", &trace, "-e", &delay].map(str::to_owned))
    });
    assert!(last.expect("the command completes") > 1, "no step was stopped");
}

/// Runs `ketcd` under `strace`, and once more if it was killed. Returns whether the first run was complete.
pub fn run_and_repeat(strace: &[String], arguments: &[&str]) -> bool {
    let output =
        command(&strace[0]).args(&strace[1..]).arg(program::path()).args(arguments).output().unwrap();
    if output.status.signal() != Some(9) && output.status.code() != Some(137) {
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        return true;
    }

    let (code, text) = program::ketcd(arguments);
    // An adoption does not replace one that was complete.
    assert!(code == 0 || text.contains("not empty"), "again after a kill: {arguments:?}: {text}");
    false
}

pub fn has_strace() -> bool {
    let tried = command("strace").args(["-o", "/dev/null", "true"]).output();
    let works = tried.is_ok_and(|tried| tried.status.success());
    if !works {
        skip("strace is not there, or may not trace here: run tests/setup/strace.sh");
    }
    works
}
