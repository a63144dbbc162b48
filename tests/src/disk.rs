//! A small file system that a test can fill. It needs root.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::child::clean_command;

/// A tmpfs, which is mounted until the value is dropped.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Creates a directory, and mounts a file system of this size there.
    pub fn mount(dir: PathBuf, bytes: u64) -> Self {
        fs::create_dir(&dir).expect("the directory is new");
        let mut mount = clean_command("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={bytes},mode=700"), "tmpfs"]).arg(&dir);
        assert!(mount.status().is_ok_and(|it| it.success()), "`mount` needs root");
        Self(dir)
    }

    /// Takes all free space.
    pub fn fill(&self) {
        let mut file = File::create(self.0.join(FILLER)).expect("the disk is writable");
        let error = io::copy(&mut io::repeat(0), &mut file).expect_err("the zeros have no end");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }

    /// Gives that space back, if it was taken.
    pub fn free(&self) {
        _ = fs::remove_file(self.0.join(FILLER));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

/// Also removes the directory, which ends the copies of the mount that `ip netns exec` has made meanwhile.
pub(crate) fn unmount(dir: &Path) {
    _ = clean_command("umount").arg("--lazy").arg(dir).status();
    _ = fs::remove_dir(dir);
}

const FILLER: &str = "filler";
