//! How much memory this process may use, and how much it uses.

use std::fs::{self, File};
use std::hint::black_box;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::OnceLock;

use nix::unistd::{SysconfVar, sysconf};
use rustix::process::{Resource, getrlimit};

/// What the program knows about its allocator.
#[derive(Clone, Copy, Debug)]
pub struct Heap {
    /// The size of the heap in bytes, if it is fixed.
    pub len: Option<usize>,
    /// Returns unused memory to the system at once.
    pub trim: fn(),
}

static HEAP: OnceLock<Heap> = OnceLock::new();

/// Describes the allocator of this process.
pub fn set_heap(heap: Heap) {
    _ = HEAP.set(heap);
}

pub(crate) fn trim() {
    HEAP.get().inspect(|it| (it.trim)());
}

/// Whether there is room for buffers of these lengths, each in one piece. Only a heap of a fixed size can lack that while it
/// has the bytes.
pub(crate) fn can_allocate(lens: &[usize]) -> bool {
    let (Some(_), [len, rest @ ..]) = (heap_len(), lens) else { return true };
    let mut buffer = Vec::<u8>::new();
    let fits = buffer.try_reserve_exact(*len).is_ok() && can_allocate(rest);
    black_box(buffer);
    fits
}

fn heap_len() -> Option<usize> {
    HEAP.get()?.len
}

/// The part of the [available] memory that long-lived rows may be sized by, in bytes. In a fixed heap, they must leave gaps.
pub fn for_rows() -> Option<u64> {
    heap_len().map(|it| it.saturating_sub(32 << 20).max(it / 2) as u64).or_else(available)
}

/// The bytes that `ulimit -d` leaves beside the stacks of an agent, and the bytes that it counts now. `None`: that is not
/// the least limit, or `ulimit -v` also counts files.
pub fn room_for_heap() -> Option<(usize, usize)> {
    let gauge = Gauge::open()?;
    let is_least = getrlimit(Resource::Data).current == Some(gauge.available as u64);
    let stacks = (16 << 20) + gauge.available / 16;
    let room = gauge.available.checked_sub(stacks)?;
    let [.., data] = gauge.read()?;
    (is_least && getrlimit(Resource::As).current.is_none()).then_some((room, data))
}

/// Measures the memory of this process.
#[derive(Debug)]
pub(crate) struct Gauge {
    /// What the process may use, in bytes.
    pub(crate) available: usize,
    /// It stays open, because memory is often short when descriptors are.
    statm: File,
    page_len: usize,
}

impl Gauge {
    /// `None`: the system does not tell.
    pub(crate) fn open() -> Option<Self> {
        let available = usize::try_from(available()?).ok()?;
        // The function of rustix crashes under Valgrind.
        let page_len = sysconf(SysconfVar::PAGE_SIZE).ok()??.try_into().ok()?;
        Some(Self { available, statm: File::open("/proc/self/statm").ok()?, page_len })
    }

    /// The resident bytes without those of files, which the system can drop, and all bytes that a fixed heap lacks.
    pub(crate) fn used(&self) -> Option<usize> {
        let [_, resident, of_files, ..] = self.read()?;
        // Each thread has partly used pages, which take room in the heap without being resident.
        let usable = |heap: usize| heap - (heap / 8).min(12 << 20);
        let outside = heap_len().map_or(0, |it| self.available.saturating_sub(usable(it)));
        Some(resident.saturating_sub(of_files) + outside)
    }

    /// The first fields of `statm`, in bytes.
    fn read(&self) -> Option<[usize; 6]> {
        let mut text = [0; 128];
        let len = self.statm.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ');
        let mut fields = [0; 6];
        for field in &mut fields {
            *field = pages.next()?.parse::<usize>().ok()? * self.page_len;
        }
        Some(fields)
    }
}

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

#[cfg(target_os = "linux")]
#[test]
fn the_gauge_counts_memory_that_was_written() {
    let (gauge, written) = (Gauge::open().unwrap(), black_box(vec![1_u8; 64 << 20]));
    assert!((written.len()..gauge.available).contains(&gauge.used().unwrap()));
}
