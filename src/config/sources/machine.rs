//! Host name and memory limit, read from files of the kernel.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::origin::ReadText;

/// The host's name: `HOSTNAME`, else the kernel's, else `localhost`.
pub fn host_name(env: &BTreeMap<String, String>, read: &ReadText) -> String {
    env.get("HOSTNAME")
        .cloned()
        .or_else(|| read(Path::new("/proc/sys/kernel/hostname")).ok())
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".to_owned())
}

/// Memory that this process may use, in bytes: the smallest of the limits of its control groups (v2 or v1)
/// and the machine's memory.
pub fn memory_limit_bytes(read: &ReadText) -> Option<u64> {
    let own = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let machine = read(Path::new("/proc/meminfo")).ok().and_then(|text| {
        let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok().map(|kib| kib.saturating_mul(1024))
    });
    let groups =
        limit_files(&own).into_iter().filter_map(|path| read(&path).ok()?.trim().parse::<u64>().ok());
    groups.chain(machine).min()
}

/// Returns the files with the memory limits of this process. `own` is `/proc/self/cgroup`, with lines
/// `0::PATH` (v2) and `N:memory:PATH` (v1).
///
/// In a container, the files of its own group are mounted at the root. On a host, the limits of the parent
/// groups apply as well.
fn limit_files(own: &str) -> Vec<PathBuf> {
    const V2: (&str, &str) = ("/sys/fs/cgroup", "memory.max");
    const V1: (&str, &str) = ("/sys/fs/cgroup/memory", "memory.limit_in_bytes");
    let mut files = vec![Path::new(V2.0).join(V2.1), Path::new(V1.0).join(V1.1)];
    for line in own.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let Some(controllers) = fields.next() else { continue };
        let Some(path) = fields.next() else { continue };
        let (root, name) = match controllers {
            "" => V2,
            _ if controllers.split(',').any(|controller| controller == "memory") => V1,
            _ => continue,
        };
        let groups =
            Path::new(path.trim_start_matches('/')).ancestors().filter(|group| *group != Path::new(""));
        files.extend(groups.map(|group| Path::new(root).join(group).join(name)));
    }
    files
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn limit(files: &[(&'static str, &'static str)]) -> Option<u64> {
        let files = files.to_vec();
        let read: ReadText = Arc::new(move |path| {
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned()).ok_or_else(|| std::io::ErrorKind::NotFound.into())
        });
        memory_limit_bytes(&read)
    }

    #[test]
    fn smallest_memory_limit_applies() {
        const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:       1024 kB\nMemFree: 3 kB\n");
        assert_eq!(limit(&[]), None);
        assert_eq!(limit(&[MACHINE]), Some(1 << 20));
        assert_eq!(limit(&[MACHINE, ("/sys/fs/cgroup/memory.max", "max\n")]), Some(1 << 20));
        assert_eq!(limit(&[MACHINE, ("/sys/fs/cgroup/memory.max", "5000\n")]), Some(5000), "a container, v2");
        let v1 = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "6000\n");
        assert_eq!(limit(&[MACHINE, v1]), Some(6000), "a container, v1");
        let unit = [
            MACHINE,
            ("/proc/self/cgroup", "0::/system.slice/ketcd.service\n"),
            ("/sys/fs/cgroup/system.slice/ketcd.service/memory.max", "max"),
            ("/sys/fs/cgroup/system.slice/memory.max", "7000"),
        ];
        assert_eq!(limit(&unit), Some(7000), "a group above, v2");
        let group = [
            MACHINE,
            ("/proc/self/cgroup", "8:cpu,cpuacct:/x\n4:memory:/small\n0::/\n"),
            ("/sys/fs/cgroup/memory/small/memory.limit_in_bytes", "8000"),
        ];
        assert_eq!(limit(&group), Some(8000), "a group of its own, v1");
    }
}
