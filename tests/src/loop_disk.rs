//! A file system on a loop device, which can lose power and fail writes. It needs root and e2fsprogs.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use crate::child::clean_command;
use crate::disk::{SmallDisk, unmount};

/// An ext4 file system, which is mounted until the value is dropped. Its loop device ends with the mount.
#[derive(Debug)]
pub struct LoopDisk {
    dir: PathBuf,
    /// Holds the image, and has little more space.
    pool: SmallDisk,
}

impl LoopDisk {
    /// Creates a directory, and mounts a new file system there.
    pub fn create(dir: PathBuf, has_journal: bool) -> Self {
        let disk = Self::unmounted(dir, &vec![0; LEN]);
        let features = if has_journal { "has_journal" } else { "^has_journal" };
        let mut mkfs = clean_command("mkfs.ext4");
        mkfs.args(["-q", "-b", &BLOCK.to_string(), "-N", "512", "-O", features]);
        run(mkfs
            .args(["-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0"])
            .arg(disk.image()));
        disk.mount();
        fs::set_permissions(&disk.dir, fs::Permissions::from_mode(0o700)).expect("it is mounted");
        disk
    }

    /// Loses all that only the page cache has, and mounts the rest as a boot does. No process may use the files.
    #[must_use]
    pub fn cut_power(self) -> Self {
        // The kernel may write back meanwhile. Two equal copies are the state of one moment.
        let read = || fs::read(self.image()).expect("the image exists");
        let mut image = read();
        while image != read() {
            image = read();
        }
        let dir = self.dir.clone();
        drop(self);
        let disk = Self::unmounted(dir, &image);
        let check = clean_command("e2fsck").arg("-y").arg(disk.image()).output();
        let check = check.expect("e2fsprogs is installed");
        assert!(matches!(check.status.code(), Some(0 | 1)), "{check:?}");
        disk.mount();
        disk
    }

    /// Fails the writes to those blocks of these files that have only zeros, like a thin volume that has run full.
    /// The kernel then keeps the pages in its cache as if they were written. No process may write during the call.
    pub fn fail_writes(&self, files: &[PathBuf]) {
        let image = self.open_image();
        for file in files {
            let content = fs::read(file).expect("the file exists");
            for (logical, physical) in blocks_of(file) {
                if content.chunks(BLOCK).nth(logical) == Some(&[0; BLOCK]) {
                    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                    fallocate(&image, hole, (physical * BLOCK) as u64, BLOCK as u64)
                        .expect("tmpfs supports holes");
                }
            }
        }
        self.pool.fill();
    }

    /// Ends the effect of [`fail_writes`](Self::fail_writes).
    pub fn accept_writes(&self) {
        self.pool.free();
        fallocate(self.open_image(), FallocateFlags::empty(), 0, LEN as u64)
            .expect("the pool has space for the image");
    }

    fn unmounted(dir: PathBuf, image: &[u8]) -> Self {
        let pool = SmallDisk::mount(dir.with_extension("pool"), (LEN + BLOCK) as u64);
        let disk = Self { dir, pool };
        fs::write(disk.image(), image).expect("the pool has space for the image");
        disk
    }

    fn mount(&self) {
        // `mkfs.ext4` leaves holes.
        self.accept_writes();
        fs::create_dir(&self.dir).expect("the directory is new");
        run(clean_command("mount")
            .args(["-t", "ext4", "-o", "loop"])
            .args([&self.image(), &self.dir]));
    }

    fn image(&self) -> PathBuf {
        self.dir.with_extension("pool").join("image")
    }

    fn open_image(&self) -> File {
        File::options().write(true).open(self.image()).expect("the image exists")
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        unmount(&self.dir);
    }
}

/// The number of each block of a file, with its number on the device.
fn blocks_of(file: &Path) -> Vec<(usize, usize)> {
    let mut blocks = Vec::new();
    for line in run(clean_command("filefrag").arg("-v").arg(file)).lines() {
        let fields = line.split([' ', ':', '.']).filter(|it| !it.is_empty());
        let numbers: Vec<usize> = fields.map_while(|it| it.parse().ok()).collect();
        if let [_, first, last, physical, ..] = numbers[..] {
            blocks.extend((first..=last).zip(physical..));
        }
    }
    blocks
}

/// Runs a command that must succeed, and returns what it has printed.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("mount and e2fsprogs are installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

const LEN: usize = 48 << 20;
const BLOCK: usize = 4096;
