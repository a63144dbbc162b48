//! Keyring files: `serf/local.keyring` for the LAN pool, `serf/remote.keyring` for the WAN pool.
//!
//! A file is a JSON list of keys in base64, the primary one first. Only its owner may read it, and
//! each change replaces the whole file. An existing file takes precedence over the key in the
//! configuration, which is only the first key of the pool. Operators change the keys with commands.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tribune_base::hcl::{self, Format, Value};

use super::key::{Key, KeyError};
use super::keyring::Keyring;
use crate::disk::storage::{replace, sync_dir};

/// The keyring file of the LAN pool, relative to the data directory.
pub const LAN: &str = "serf/local.keyring";

/// The keyring file of the WAN pool, relative to the data directory.
pub const WAN: &str = "serf/remote.keyring";

/// Why a keyring file cannot be used. The operator must repair or remove it. The agent does not
/// start without the keys, because it could not communicate with its pool, or would do so
/// unencrypted.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read or written.
    #[error("{path}: {error}")]
    Disk {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The file is not a JSON list of strings.
    #[error("{path}: {reason}")]
    Syntax {
        /// The path of the file.
        path: PathBuf,
        /// A description of the error.
        reason: String,
    },
    /// The file has an invalid key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The file has no keys.
    #[error("no keys present in keyring: {0}")]
    Empty(PathBuf),
}

/// The initial keyring of a pool.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct InitialKeyring {
    /// The keys, or `None` if the pool is not encrypted.
    pub keyring: Option<Keyring>,
    /// Whether the keyring file lacks the key in the configuration. The file takes precedence, so
    /// the operator should be warned.
    pub differs: bool,
}

/// Returns the initial keyring: the one in the file at `path`, or else a new one with the
/// configured key, which is then saved at `path`. Without a path (`disable_keyring_file`), only the
/// configuration counts.
///
/// # Errors
///
/// The file is invalid, or it cannot be read or created.
pub fn begin(path: Option<&Path>, configured: Option<&Key>) -> Result<InitialKeyring, FileError> {
    let fresh = || configured.cloned().map(Keyring::new);
    let Some(path) = path else { return Ok(InitialKeyring { keyring: fresh(), differs: false }) };
    if let Some(keyring) = load(path)? {
        let differs = configured.is_some_and(|it| !keyring.keys().contains(it));
        return Ok(InitialKeyring { keyring: Some(keyring), differs });
    }
    let keyring = fresh();
    if let Some(keyring) = &keyring {
        save(path, keyring)?;
    }
    Ok(InitialKeyring { keyring, differs: false })
}

/// Reads the keyring at `path`, if the file exists.
///
/// # Errors
///
/// The file is invalid or cannot be read.
pub fn load(path: &Path) -> Result<Option<Keyring>, FileError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(FileError::Disk { path: path.to_owned(), error }),
    };
    let syntax = |reason: String| FileError::Syntax { path: path.to_owned(), reason };
    let value = hcl::parse(&text, Format::Json).map_err(|error| syntax(error.to_string()))?;
    let items = value.as_array().ok_or_else(|| syntax("not a list of keys".to_owned()))?;
    let mut keyring: Option<Keyring> = None;
    for item in items {
        let text = item.as_str().ok_or_else(|| syntax("not a list of keys".to_owned()))?;
        let key = Key::parse(text)?;
        match &mut keyring {
            Some(keyring) => keyring.install(key),
            None => keyring = Some(Keyring::new(key)),
        }
    }
    keyring.map(Some).ok_or_else(|| FileError::Empty(path.to_owned()))
}

/// Replaces the file at `path`. After a crash it has either the old or the new keys.
///
/// # Errors
///
/// The file cannot be written. It then still has the old keys.
pub fn save(path: &Path, keyring: &Keyring) -> Result<(), FileError> {
    let keys = keyring.keys().iter().map(|it| Value::String(it.to_base64()));
    let text = Value::Array(keys.collect()).to_string();
    let replaced = replace(path, text.as_bytes());
    replaced
        .and_then(|()| sync_dir(path.parent().unwrap_or(path)))
        .map_err(|error| FileError::Disk { path: path.to_owned(), error })
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// A data directory that is deleted when this value is dropped.
    struct Folder(tempfile::TempDir);

    impl Folder {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn lan(&self) -> PathBuf {
            self.0.path().join(LAN)
        }

        fn write(&self, text: &str) {
            fs::create_dir_all(self.lan().parent().unwrap()).unwrap();
            fs::write(self.lan(), text).unwrap();
        }
    }

    fn key(n: u8) -> Key {
        Key::new(&[n; 32]).unwrap()
    }

    #[test]
    fn the_configured_key_is_saved_if_there_is_no_keyring_file() {
        let folder = Folder::new();
        let initial = begin(Some(&folder.lan()), Some(&key(1))).unwrap();
        let want = InitialKeyring { keyring: Some(Keyring::new(key(1))), differs: false };
        assert_eq!(initial, want);
        let text = fs::read_to_string(folder.lan()).unwrap();
        assert_eq!(text, format!("[\"{}\"]", key(1).to_base64()));
        let mode = fs::metadata(folder.lan()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        // The file is sufficient from now on.
        assert_eq!(begin(Some(&folder.lan()), None).unwrap(), want);
    }

    #[test]
    fn the_keyring_file_takes_precedence_over_the_configuration() {
        let folder = Folder::new();
        let mut keyring = Keyring::new(key(1));
        keyring.install(key(2));
        keyring.make_primary(&key(2)).unwrap();
        save(&folder.lan(), &keyring).unwrap();
        let begin = |n| begin(Some(&folder.lan()), Some(&key(n))).unwrap();
        let kept = |differs| InitialKeyring { keyring: Some(keyring.clone()), differs };
        assert_eq!(begin(1), kept(false));
        assert_eq!(begin(3), kept(true));
        assert_eq!(load(&folder.lan()).unwrap(), Some(keyring.clone()));
    }

    #[test]
    fn only_the_configuration_counts_if_keyring_files_are_disabled() {
        let folder = Folder::new();
        save(&folder.lan(), &Keyring::new(key(1))).unwrap();
        let initial = begin(None, Some(&key(2))).unwrap();
        assert_eq!(initial, InitialKeyring { keyring: Some(Keyring::new(key(2))), differs: false });
        assert_eq!(begin(None, None).unwrap().keyring, None);
        // Without a file and a configured key, the pool is not encrypted and no file is written.
        let path = folder.0.path().join(WAN);
        assert_eq!(begin(Some(&path), None).unwrap().keyring, None);
        assert!(!path.exists());
    }

    #[test]
    fn an_invalid_keyring_file_is_an_error_and_is_not_overwritten() {
        let folder = Folder::new();
        let path = folder.lan();
        let cases = [
            ("[]", format!("no keys present in keyring: {}", path.display())),
            ("[\"x\"]", "illegal base64 data at input byte 0".to_owned()),
            ("[\"eHh4\"]", "key size must be 16, 24 or 32 bytes".to_owned()),
            ("{}", format!("{}: not a list of keys", path.display())),
            ("[1]", format!("{}: not a list of keys", path.display())),
        ];
        for (text, want) in cases {
            folder.write(text);
            let error = begin(Some(&path), Some(&key(1))).unwrap_err();
            assert_eq!(error.to_string(), want, "{text}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
        folder.write("zz");
        assert!(matches!(load(&path), Err(FileError::Syntax { .. })));
    }

    #[test]
    fn a_replaced_file_is_readable_only_by_its_owner() {
        let folder = Folder::new();
        folder.write("[]");
        let unfinished = folder.lan().with_added_extension("tmp");
        for path in [&folder.lan(), &unfinished] {
            fs::write(path, "left behind").unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
        }
        save(&folder.lan(), &Keyring::new(key(1))).unwrap();
        let mode = fs::metadata(folder.lan()).unwrap().permissions().mode();
        assert_eq!((mode & 0o777, unfinished.exists()), (0o600, false));
    }
}
