//! Replaces a file, so that its readers see the old or the new content, and never one that fails its check.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};

use tribune_client::describe;

use crate::child::Command;
use crate::log::Level;
use crate::owed::OwedMark;

#[derive(Debug, Default)]
pub(crate) struct Destination {
    pub(crate) path: PathBuf,
    /// Without a mode, a user or a group, that of the old file stays.
    pub(crate) mode: Option<u32>,
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
    pub(crate) creates_folders: bool,
    pub(crate) keeps_backup: bool,
    pub(crate) check: Option<Command>,
    /// Only a file with a command has one.
    pub(crate) owed: Option<OwedMark>,
}

/// A file beside the destination. It is deleted unless it was renamed.
struct Draft(PathBuf);

impl Drop for Draft {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.0);
    }
}

impl Destination {
    /// Returns whether the file has changed. Cancel safe.
    pub(crate) async fn install(&self, content: &[u8]) -> Result<bool, String> {
        let failed = |error| format!("cannot write it: {}", describe(&error));
        let Some(draft) = self.draft(content).map_err(failed)? else { return Ok(false) };
        if let Some(check) = &self.check {
            check.check(&draft.0).await.map_err(|it| format!("its check has failed: {it}"))?;
        }
        self.replace(&draft).map_err(failed)?;
        Ok(true)
    }

    /// `None` if the file is as it should be.
    fn draft(&self, content: &[u8]) -> io::Result<Option<Draft>> {
        let old = match fs::metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Ok(old) if !old.is_file() => return Err(io::Error::other("not a regular file")),
            other => Some(other?),
        };
        let mode = self.mode.or_else(|| Some(old.as_ref()?.mode() & 0o7777)).unwrap_or(0o644);
        if let Some(old) = &old
            && (old.mode() & 0o7777, old.len()) == (mode, content.len() as u64)
            && self.user.is_none_or(|it| it == old.uid())
            && self.group.is_none_or(|it| it == old.gid())
            && fs::read(&self.path).is_ok_and(|it| it == content)
        {
            return Ok(None);
        }
        if self.creates_folders {
            DirBuilder::new().recursive(true).mode(0o755).create(self.folder())?;
        }
        let draft = self.beside()?;
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft.0)?;
        file.write_all(content)?;
        if let Some(old) = old
            && let Err(error) = fchown(&file, Some(old.uid()), Some(old.gid()))
        {
            let (path, why) = (self.path.display(), describe(&error));
            Level::Warn.log(format!("{path} cannot keep its owner: {why}"));
        }
        fchown(&file, self.user, self.group)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        Ok(Some(draft))
    }

    fn replace(&self, draft: &Draft) -> io::Result<()> {
        if self.keeps_backup && self.path.exists() {
            let link = self.beside()?;
            fs::hard_link(&self.path, &link.0)
                .or_else(|_| fs::copy(&self.path, &link.0).map(drop))?;
            fs::rename(&link.0, self.path.with_added_extension("bak"))?;
        }
        self.owed.iter().try_for_each(OwedMark::set)?;
        fs::rename(&draft.0, &self.path)?;
        // The file has changed, so its command is owed even if the folder cannot be flushed.
        _ = File::open(self.folder()).and_then(|it| it.sync_all());
        Ok(())
    }

    /// The name is hidden, and has no extension that a program would include.
    fn beside(&self) -> io::Result<Draft> {
        let name = format!(".tribune-{:016x}.tmp", tribune_io::entropy::draw()? as u64);
        Ok(Draft(self.folder().join(name)))
    }

    fn folder(&self) -> &Path {
        self.path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
    }
}
