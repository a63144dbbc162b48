//! How much memory this process may use.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The least of the machine's memory and the limits of the process and its control groups, in bytes. `None`: the
/// system tells none of them.
pub fn available() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    of_process().into_iter().chain(of_system(read)).min()
}

/// The least limit of the process itself, in bytes. It counts memory that is mapped, even if it is not used. This
/// function allocates nothing.
pub fn of_process() -> Option<u64> {
    [Resource::Data, Resource::As].into_iter().filter_map(|it| getrlimit(it).current).min()
}

fn of_system(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let kib = text.lines().find_map(|it| it.strip_prefix("MemTotal:"))?;
        kib.split_whitespace().next()?.parse::<u64>().ok().map(|it| it << 10)
    });
    let mut limits = Vec::from_iter(machine);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, files, group): (_, &[_], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"], group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], group),
            _ => continue,
        };
        // The limits of the groups above apply too. In a container, only the root may be visible.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let texts = files.iter().filter_map(|it| read(&Path::new(root).join(group).join(it)));
            limits.extend(texts.filter_map(|it| it.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

#[test]
fn the_least_limit_counts() {
    let least = |groups: &str, limits: &[(&str, &str)]| {
        let own =
            [("/proc/meminfo", "MemTotal:    8 kB\nMemFree: 1 kB"), ("/proc/self/cgroup", groups)];
        of_system(|path| {
            own.iter().chain(limits).find(|it| Path::new(it.0) == path).map(|it| it.1.to_owned())
        })
    };
    let unified =
        [("/sys/fs/cgroup/a/b/memory.max", "max\n"), ("/sys/fs/cgroup/a/memory.max", "500\n")];
    assert_eq!(least("0::/a/b\n", &unified), Some(500));
    assert_eq!(least("0::/c\n", &unified), Some(8_192));
    let container = [("/sys/fs/cgroup/memory/memory.limit_in_bytes", "300\n")];
    assert_eq!(least("5:cpu:/\n4:memory:/docker/1\n", &container), Some(300));
}
