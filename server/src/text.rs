//! Reads the text files of users.

use std::path::Path;
use std::{fs, io};

/// Returns the text of a file in any encoding that [`tribune_base::text::decode`] knows.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let invalid = |it| io::Error::new(io::ErrorKind::InvalidData, it);
    Ok(tribune_base::text::decode(&fs::read(path)?).map_err(invalid)?.into_owned())
}
