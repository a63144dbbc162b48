//! Files that only their owner may read, because they contain data of clients, tokens and keys.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// Creates a file for reading and writing. Truncates an existing one.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // An existing file keeps its permissions when it is opened.
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

/// Opens a file for writing, and creates it if there is none. Keeps the content of an existing one.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Creates a directory and its missing parents.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Removes the permissions of other users on a directory. This also protects files in it that an
/// earlier release left readable.
pub(crate) fn close_folder(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(0o700))
}

#[test]
fn other_users_have_no_permissions_on_private_files_and_directories() {
    let temporary = tempfile::tempdir().unwrap();
    let top = temporary.path().join("top");
    let (folder, file) = (top.join("inner"), top.join("inner/file"));
    create_folder(&folder).unwrap();
    create_folder(&folder).unwrap();
    drop(create(&file).unwrap());
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    drop(create(&file).unwrap());
    let others = |it: &Path| it.metadata().unwrap().permissions().mode() & 0o077;
    assert_eq!([&top, &folder, &file].map(|it| others(it)), [0; 3]);
    fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
    close_folder(&folder).unwrap();
    assert_eq!(others(&folder), 0);
}
