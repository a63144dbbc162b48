//! The Unix socket for clients on the same machine.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;

use tokio::net::UnixListener;
use tribune_io::disk::storage;

use super::Failed;
use crate::config::UnixSocket;

/// Listens at `path` with the owner and mode in `owner`. Replaces a socket that an earlier process left
/// behind.
pub(super) fn bind(path: &Path, owner: &UnixSocket) -> Result<UnixListener, Failed> {
    let id = |key, list, name: &Option<String>| {
        name.as_deref().map(|it| number(list, it).map_err(|why| Failed::new(key, why))).transpose()
    };
    let user = id("unix_sockets.user", "/etc/passwd", &owner.user)?;
    let group = id("unix_sockets.group", "/etc/group", &owner.group)?;
    // Delete the old socket only after the settings are resolved, because a running agent may use it.
    let failed = |it| Failed::new(format!("cannot listen at {}", path.display()), it);
    storage::remove(path).map_err(failed)?;
    let listener = UnixListener::bind(path).map_err(failed)?;
    if user.is_some() || group.is_some() {
        chown(path, user, group).map_err(failed)?;
    }
    if let Some(mode) = owner.mode {
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(failed)?;
    }
    Ok(listener)
}

/// Returns the number of a user or group. `name` is a number, or a name in the file `list`.
fn number(list: &str, name: &str) -> io::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    let text = fs::read_to_string(list)?;
    let found = text.lines().find_map(|line| {
        let mut fields = line.split(':');
        let matches = fields.next() == Some(name);
        fields.nth(1).filter(|_| matches)?.parse().ok()
    });
    found.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::NotFound,
            format!("{name:?} is neither a number nor in {list}"),
        )
    })
}

#[test]
fn an_owner_is_given_by_name_or_by_number() {
    assert_eq!(number("/etc/passwd", "root").unwrap(), 0);
    assert_eq!(number("/etc/group", "17").unwrap(), 17);
    let unknown = number("/etc/passwd", "no such user").unwrap_err().to_string();
    assert_eq!(unknown, "\"no such user\" is neither a number nor in /etc/passwd");
}
