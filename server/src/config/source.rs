//! The sources of a configuration, in order of priority: files, then fragments, then flags.

use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tribune_base::hcl::{self, Format};

use super::check;
use super::host::Host;
use super::merge::Settings;
use super::runtime::Config;
use super::schema;
use crate::client::describe;

/// All sources of a configuration. Later ones have priority.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The format of files without a known extension.
    format: Option<Format>,
    dev: bool,
    texts: Vec<Text>,
    problems: Vec<Problem>,
}

#[derive(Clone, Debug)]
struct Text {
    origin: String,
    format: Format,
    text: String,
}

/// A problem that the operator has to fix.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Problem {
    /// The source: a path, or `command line`.
    pub origin: String,
    /// The message, in the words of the original if it has one for this problem.
    pub message: String,
}

/// The problems in a configuration. The agent does not start until the operator has fixed them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum BuildError {
    /// Some sources cannot be read or parsed, or contain unknown keys.
    Unreadable(Vec<Problem>),
    /// Each source is well-formed, but the merged settings are invalid.
    Invalid(Vec<Problem>),
}

impl std::error::Error for BuildError {}

impl Sources {
    /// Creates an empty list of sources. `format` is the format of files whose names do not end in `.hcl`
    /// or `.json`.
    pub fn new(format: Option<Format>) -> Self {
        Self { format, ..Self::default() }
    }

    /// Adds the settings of development mode. They have the lowest priority, regardless of the order of
    /// calls.
    pub fn dev(&mut self) {
        self.dev = true;
    }

    /// Adds the file at `path`. For a directory, adds the files directly inside it, sorted by name.
    pub fn path(&mut self, path: &Path) {
        match fs::metadata(path) {
            Err(error) => self.unreadable(path, &error),
            Ok(metadata) if metadata.is_dir() => self.dir(path),
            Ok(_) => self.file(path),
        }
    }

    /// Adds a fragment of HCL.
    pub fn fragment(&mut self, text: &str) {
        self.text("-hcl", Format::Hcl, text.to_owned());
    }

    /// Adds the settings from the other flags of the command line, as one object.
    pub fn flags(&mut self, value: &Value) {
        self.text("command line", Format::Json, value.to_string());
    }

    /// Validates all sources and returns the configuration. Reports all problems at once, so that the
    /// operator can fix them before the next restart.
    ///
    /// # Errors
    ///
    /// All problems of single sources, if there are any. Otherwise all problems of the merged settings.
    pub fn build(self, host: &Host) -> Result<Config, BuildError> {
        let Self { dev, texts, mut problems, .. } = self;
        let mut settings = Settings::default();
        if dev {
            let texts = Text { origin: "-dev".into(), format: Format::Hcl, text: DEV.into() };
            texts.read_into(&mut settings, &mut problems);
        }
        for text in texts {
            text.read_into(&mut settings, &mut problems);
        }
        if !problems.is_empty() {
            return Err(BuildError::Unreadable(problems));
        }
        check::build(&settings, dev, host).map_err(BuildError::Invalid)
    }

    fn dir(&mut self, path: &Path) {
        let known = |it: &PathBuf| self.format.or_else(|| format_of(it)).is_some() && it.is_file();
        let names = fs::read_dir(path)
            .and_then(|entries| entries.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>());
        match names {
            Err(error) => self.unreadable(path, &error),
            Ok(mut paths) => {
                paths.retain(known);
                paths.sort();
                paths.iter().for_each(|it| self.file(it));
            }
        }
    }

    fn file(&mut self, path: &Path) {
        let Some(format) = self.format.or_else(|| format_of(path)) else {
            let message = "file must have a .hcl or .json extension, or config-format must be set";
            return self.problems.push(Problem::new(&path.to_string_lossy(), message));
        };
        match fs::read_to_string(path) {
            Ok(text) => self.text(&path.to_string_lossy(), format, text),
            Err(error) => self.unreadable(path, &error),
        }
    }

    fn text(&mut self, origin: &str, format: Format, text: String) {
        self.texts.push(Text { origin: origin.to_owned(), format, text });
    }

    fn unreadable(&mut self, path: &Path, error: &io::Error) {
        self.problems.push(Problem::new(&path.to_string_lossy(), describe(error)));
    }
}

impl Text {
    fn read_into(self, settings: &mut Settings, problems: &mut Vec<Problem>) {
        // Accept empty files in both formats, because some tools create a file before they fill it.
        if self.text.trim().is_empty() {
            return;
        }
        let value = match hcl::parse(&self.text, self.format) {
            Ok(value) => value,
            Err(error) => {
                let message = error.to_string();
                return problems.push(Problem { origin: self.origin, message });
            }
        };
        match schema::read(value) {
            Ok(more) => settings.add(&self.origin, more),
            Err(messages) => {
                problems.extend(messages.into_iter().map(|it| Problem::new(&self.origin, it)));
            }
        }
    }
}

impl Problem {
    pub(crate) fn new(origin: &str, message: impl Into<String>) -> Self {
        Self { origin: origin.to_owned(), message: message.into() }
    }
}

impl fmt::Display for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        match self {
            Self::Unreadable(problems) => {
                for group in problems.chunk_by(|a, b| a.origin == b.origin) {
                    let (origin, count) = (&group[0].origin, group.len());
                    let noun = if count == 1 { "error" } else { "errors" };
                    lines.push(format!("failed to parse {origin}: {count} {noun} occurred:"));
                    lines.extend(group.iter().map(|it| format!("\t* {}", it.message)));
                }
            }
            Self::Invalid(problems) => {
                lines.extend(problems.iter().map(|it| format!("{} ({})", it.message, it.origin)));
            }
        }
        f.write_str(&lines.join("\n"))
    }
}

fn format_of(path: &Path) -> Option<Format> {
    match path.extension().and_then(OsStr::to_str) {
        Some("hcl") => Some(Format::Hcl),
        Some("json") => Some(Format::Json),
        _ => None,
    }
}

/// The settings of development mode: a single server without a disk, with short timeouts and a verbose log.
const DEV: &str = r#"
    bind_addr = "127.0.0.1"
    disable_anonymous_signature = true
    disable_keyring_file = true
    enable_debug = true
    log_level = "DEBUG"
    server = true
    ui = true
    performance { raft_multiplier = 1 }
    gossip_lan {
        gossip_interval = "100ms"
        probe_interval = "100ms"
        probe_timeout = "100ms"
        suspicion_mult = 3
    }
    gossip_wan {
        gossip_interval = "100ms"
        probe_interval = "100ms"
        probe_timeout = "100ms"
        suspicion_mult = 3
    }
"#;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::JoinSource;

    /// A directory with the given files, which is deleted when the value is dropped.
    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str, files: &[(&str, &str)]) -> Self {
            let name = format!("tribune-{name}-{}", std::process::id());
            let folder = Self(std::env::temp_dir().join(name));
            fs::create_dir_all(folder.0.join("inner.hcl")).unwrap();
            files.iter().for_each(|(name, text)| fs::write(folder.0.join(name), text).unwrap());
            folder
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn the_files_of_a_directory_are_read_in_the_order_of_their_names() {
        let folder = Folder::new(
            "order",
            &[
                ("b.json", r#"{ "node_name": "b", "data_dir": "/nowhere", "retry_join": ["b"] }"#),
                ("a.hcl", "node_name = \"a\"\nretry_join = [\"a\"]\nbind_addr = \"127.0.0.1\""),
                ("b.1.json", ""),
                ("c.txt", "not read"),
                ("inner.hcl/d.hcl", "node_name = \"d\""),
            ],
        );
        let mut sources = Sources::new(None);
        sources.path(&folder.0);
        let config = sources.build(&Host::default()).unwrap();
        assert_eq!((config.node_name.as_str(), config.join.retry_join.len()), ("b", 2));
        let sources = ["a", "b"].map(|it| JoinSource::Address(it.to_owned()));
        assert_eq!(config.join.retry_join, sources);
    }

    #[test]
    fn each_unreadable_source_is_reported() {
        let folder = Folder::new("unreadable", &[("c.txt", "server = true"), ("d.json", "{")]);
        let (text, json) = (folder.0.join("c.txt"), folder.0.join("d.json"));
        let mut sources = Sources::new(None);
        [&PathBuf::from("/nowhere.hcl"), &text, &json].iter().for_each(|it| sources.path(it));
        let Err(BuildError::Unreadable(problems)) = sources.build(&Host::default()) else {
            panic!("the build succeeded without a readable source");
        };
        let origins: Vec<_> = problems.iter().map(|it| it.origin.as_str()).collect();
        let (text, json) = (text.to_str().unwrap(), json.to_str().unwrap());
        assert_eq!(origins, ["/nowhere.hcl", text, json]);
        assert_eq!(problems[0].message, "no such file or directory");
        assert!(problems[1].message.starts_with("file must have a .hcl or .json extension"));
    }
}
