//! Facts about the machine and this process, from Linux's `/proc`. Facts that cannot be read are zero or empty.

use std::collections::BTreeMap;
use std::env::consts::{ARCH, OS};
use std::path::Path;
use std::{fs, io};

use rustix::fs::StatVfs;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use tribune_api::agent::{DiskSpace, Resources};
use tribune_base::time::Duration;

use super::{proc_path, read_proc};
use crate::clock;

/// What this process uses. `data_dir` selects the disk.
pub(crate) fn resources(data_dir: Option<&Path>) -> Resources {
    let status = read("self/status");
    let mut cpu = BTreeMap::<_, Duration>::new();
    for thread in entries("self/task").map(|it| it.path()) {
        let (name, stat) = (read(thread.join("comm")), read(thread.join("stat")));
        if !name.is_empty() {
            // The times in user mode and in the kernel, in hundredths of a second.
            let ticks = stat_field(&stat, 14) + stat_field(&stat, 15);
            *cpu.entry(name).or_default() += Duration::from_millis(ticks * 10);
        }
    }
    // Since Linux 6.2, the size of this directory is the number of its entries.
    let open_files =
        proc_path("self/fd").and_then(|it| Some(it.metadata().ok()?.len())).filter(|it| 0 < *it);
    let disk = data_dir.and_then(|it| rustix::fs::statvfs(it).ok()).filter(|it| 0 < it.f_blocks);
    Resources {
        memory_used: number(&status, "VmRSS") << 10,
        memory_mapped: number(&status, "VmSize") << 10,
        open_files: open_files
            .unwrap_or_else(|| fs::read_dir("/dev/fd").map_or(0, Iterator::count) as u64),
        open_files_max: getrlimit(Resource::Nofile).current,
        cpu,
        disk: disk.map(|it| DiskSpace {
            free: it.f_bavail.saturating_mul(it.f_frsize),
            total: it.f_blocks.saturating_mul(it.f_frsize),
        }),
        ..Resources::default()
    }
}

/// The group `runtime` of `tribune info`, with the names of the original.
pub(crate) fn runtime() -> BTreeMap<&'static str, String> {
    let metrics = tokio::runtime::Handle::current().metrics();
    let rows = [
        ("arch", ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64")),
        ("cpu_count", metrics.num_workers().to_string()),
        ("goroutines", metrics.num_alive_tasks().to_string()),
        ("max_procs", metrics.num_workers().to_string()),
        ("os", OS.to_owned()),
        ("version", "rust".to_owned()),
    ];
    rows.into()
}

/// The answer to `/v1/agent/host`. The disk is that of `data_dir`, or else that of the root directory.
pub(crate) fn describe(data_dir: Option<&Path>) -> Value {
    let disk = disk(data_dir.unwrap_or_else(|| Path::new("/")));
    let (pid, info) = (std::process::id(), read_proc("meminfo"));
    let mut errors = Vec::from_iter(disk.as_ref().err().map(ToString::to_string));
    if info.is_none() {
        errors
            .push("memory, processors, uptime and processes are unknown without /proc".to_owned());
    }
    json!({
        "Memory": info.as_deref().map(memory),
        "CPU": read_proc("cpuinfo").map(|it| it.split("\n\n").map(processor).collect::<Value>()),
        "Host": system(),
        "Disk": disk.as_ref().ok(),
        "Process": { "pid": pid, "identity": process_identity(pid.into()) },
        "CollectionTime": clock::wall().0.saturating_mul(1_000_000),
        "Errors": Some(errors).filter(|it| !it.is_empty()),
    })
}

/// A text that tells the process `pid` from those with the same id on other machines or at other times.
pub fn process_identity(pid: u64) -> String {
    let started = stat_field(&read(format!("{pid}/stat")), 22);
    format!("{}/{started}", read("sys/kernel/random/boot_id"))
}

/// The share of the machine's memory that is not available, in percent. A container sees that of its host.
pub fn memory_use() -> io::Result<f64> {
    memory_use_in(&read("meminfo"), &read("spl/kstat/zfs/arcstats"))
}

fn memory_use_in(info: &str, arc_stats: &str) -> io::Result<f64> {
    let bytes = |name| {
        let kib = field(info, name).split(' ').next().and_then(|it| it.parse::<u64>().ok());
        let missing = || io::Error::other("/proc/meminfo lacks the total or the available size");
        kib.map(|it| it << 10).ok_or_else(missing)
    };
    let (total, available) = (bytes("MemTotal")?, bytes("MemAvailable")?);
    if total == 0 {
        return Err(io::Error::other("/proc/meminfo gives it no size"));
    }
    let used = total.saturating_sub(available);
    // A greater cache is that of the host, while LXC shows only the memory of a container.
    let cache = reclaimable_arc(arc_stats).filter(|it| *it <= used);
    Ok(percent(used - cache.unwrap_or(0), total))
}

/// The bytes that the cache of ZFS gives back on demand. Linux does not count them as available.
fn reclaimable_arc(stats: &str) -> Option<u64> {
    // A line has a name, a type and a value.
    let value = |name| {
        let line = stats.lines().find(|it| it.split_whitespace().next() == Some(name))?;
        line.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    value("size")?.checked_sub(value("c_min")?)
}

/// The used share of the space or of the inodes of a file system, whichever is greater, in percent.
pub fn disk_use(path: &Path) -> io::Result<f64> {
    let disk = rustix::fs::statvfs(path)?;
    if disk.f_blocks == 0 {
        return Err(io::Error::other("its file system has no size"));
    }
    if disk.f_blocks <= disk.f_bfree && disk.f_bavail == 0 {
        return Err(io::Error::other("its file system reports neither used nor available space"));
    }
    Ok(space_percent(&disk).max(inodes_percent(&disk)))
}

/// As in `df`, the blocks that are reserved for root do not count.
fn space_percent(disk: &StatVfs) -> f64 {
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    percent(used, used + disk.f_bavail)
}

fn inodes_percent(disk: &StatVfs) -> f64 {
    percent(disk.f_files.saturating_sub(disk.f_ffree), disk.f_files)
}

fn memory(info: &str) -> Value {
    let bytes = |name| number(info, name) << 10;
    let (total, available) = (bytes("MemTotal"), bytes("MemAvailable"));
    let used = total.saturating_sub(available);
    let mut memory = json!({
        "total": total, "available": available, "used": used, "usedPercent": percent(used, total),
        "free": bytes("MemFree"),
    });
    for name in
        ["Active", "Inactive", "Buffers", "Cached", "Dirty", "Slab", "SwapTotal", "SwapFree"]
    {
        memory[name.to_lowercase()] = bytes(name).into();
    }
    memory
}

fn processor(info: &str) -> Value {
    let text = |name| field(info, name);
    json!({
        "cpu": number(info, "processor"), "vendorId": text("vendor_id"), "family": text("cpu family"),
        "model": text("model"), "physicalId": text("physical id"), "coreId": text("core id"), "cores": 1,
        "modelName": text("model name"), "mhz": number(info, "cpu MHz"), "cacheSize": number(info, "cache size"),
    })
}

fn system() -> Value {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let (kernel, uptime) = (rustix::system::uname(), leading_number(&read("uptime")));
    let is_process = |it: &fs::DirEntry| 0 < leading_number(&it.file_name().to_string_lossy());
    json!({
        "hostname": kernel.nodename().to_string_lossy(),
        "uptime": uptime,
        "bootTime": (clock::wall().0 / 1_000).saturating_sub(uptime),
        "procs": entries("").filter(is_process).count(),
        "os": OS,
        "platform": field(&release, "ID"),
        "platformVersion": field(&release, "VERSION_ID"),
        "kernelVersion": kernel.release().to_string_lossy(),
        "kernelArch": ARCH,
    })
}

fn disk(path: &Path) -> io::Result<Value> {
    let it = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(it.f_frsize);
    let (used, inodes) =
        (it.f_blocks.saturating_sub(it.f_bfree), it.f_files.saturating_sub(it.f_ffree));
    Ok(json!({
        "path": path.to_string_lossy(), "total": bytes(it.f_blocks), "free": bytes(it.f_bavail),
        "used": bytes(used), "usedPercent": space_percent(&it),
        "inodesTotal": it.f_files, "inodesUsed": inodes, "inodesFree": it.f_ffree,
        "inodesUsedPercent": inodes_percent(&it),
    }))
}

fn percent(part: u64, total: u64) -> f64 {
    part as f64 * 100.0 / total.max(1) as f64
}

fn read(path: impl AsRef<Path>) -> String {
    read_proc(path).unwrap_or_default()
}

fn entries(path: &str) -> impl Iterator<Item = fs::DirEntry> {
    proc_path(path).into_iter().flat_map(fs::read_dir).flatten().flatten()
}

/// The value in the line `name: value` or `name="value"`.
fn field<'a>(text: &'a str, name: &str) -> &'a str {
    let mut pairs = text.lines().filter_map(|it| it.split_once([':', '=']));
    pairs.find(|it| it.0.trim() == name).map_or("", |it| it.1.trim().trim_matches('"'))
}

fn number(text: &str, name: &str) -> u64 {
    leading_number(field(text, name))
}

fn leading_number(text: &str) -> u64 {
    text.split([' ', '.']).next().and_then(|it| it.parse().ok()).unwrap_or_default()
}

/// A field of `/proc/<pid>/stat`, numbered as in proc(5). The second one is a name in brackets.
fn stat_field(stat: &str, n: usize) -> u64 {
    let fields = stat.rsplit_once(") ").unwrap_or_default().1;
    fields.split(' ').nth(n - 3).map_or(0, leading_number)
}

#[test]
fn the_formats_of_the_kernel_are_read() {
    assert_eq!(stat_field("7 (a) b) S 1 42 3", 5), 42);
    assert_eq!(memory("MemTotal:   4 kB\nMemAvailable: 3 kB")["usedPercent"], 25.0);
    let own = resources(Some(Path::new("/")));
    assert!(
        0 < own.memory_used && own.memory_used < own.memory_mapped && 0 < own.open_files,
        "{own:?}"
    );
}

#[test]
fn the_cache_of_zfs_is_available_above_its_minimum_and_a_missing_field_is_an_error() {
    let info = "MemTotal:   100 kB\nMemAvailable: 10 kB";
    // The format is that of `module/os/linux/spl/spl-kstat.c` in OpenZFS.
    let arc = |size: u64, min: u64| {
        format!("name  type data\nc_min  4  {}\nl2_size  4  7\nsize  4  {}", min << 10, size << 10)
    };
    let cases = [
        (info, arc(60, 5), Some("35")),
        (info, arc(60, 70), Some("90")),
        (info, arc(600, 5), Some("90")),
        (info, "size  4  61440".into(), Some("90")),
        (info, String::new(), Some("90")),
        ("MemTotal: 100 kB\nMemAvailable: 0 kB", String::new(), Some("100")),
        ("MemAvailable: 10 kB", String::new(), None),
        ("MemTotal: 0 kB\nMemAvailable: 0 kB", String::new(), None),
        ("MemTotal: 100 kB\nMemAvailable:", String::new(), None),
    ];
    for (info, stats, want) in cases {
        let found = memory_use_in(info, &stats).ok().map(|it| it.to_string());
        assert_eq!(found.as_deref(), want, "{info} {stats}");
    }
}
