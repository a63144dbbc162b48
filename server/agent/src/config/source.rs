//! The sources of a configuration, in order of priority: files, then fragments, then flags.

use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tribune_base::hash::fnv1a;
use tribune_base::hcl::{self, Format, Outline, Replaced};

use super::check;
use super::effect::KeyUse;
use super::host::Host;
use super::key::{self, Support};
use super::merge::{DEFAULTS, Settings};
use super::runtime::Config;
use super::schema;
use crate::client::describe;

/// All sources of a configuration. Later ones have priority.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The format of files without a known extension.
    format: Option<Format>,
    dev: bool,
    /// The files and directories that were added.
    paths: Vec<PathBuf>,
    texts: Vec<Text>,
    problems: Vec<Problem>,
}

#[derive(Clone, Debug)]
struct Text {
    origin: String,
    format: Format,
    text: String,
    is_file: bool,
}

/// The files on which a configuration depends.
#[derive(Clone, Debug)]
pub(crate) struct WatchedFiles {
    /// A hash of their contents when they were read last.
    pub(crate) digest: u64,
    format: Option<Format>,
    paths: Vec<PathBuf>,
    /// The files and directories that flags and fragments name, such as certificates.
    fixed: Vec<PathBuf>,
    /// Those that the configuration files name.
    named: Vec<PathBuf>,
    /// A hash of the configuration files that `named` comes from.
    parsed: Option<u64>,
}

/// A problem that the operator has to fix.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Problem {
    /// The source: a path, perhaps with a line, or `command line`.
    pub origin: String,
    /// The message, in the words of the original if it has one for this problem.
    pub message: String,
}

/// The problems in a configuration. The agent does not start until the operator has fixed them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum BuildError {
    /// Some sources cannot be read or parsed, or contain unknown keys. The second list has the problems
    /// of the remaining settings.
    Unreadable(Vec<Problem>, Vec<Problem>),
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
        self.paths.push(path.to_owned());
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
    /// All problems. The merged settings are checked only if each source can be parsed.
    pub fn build(self, host: &Host) -> Result<Config, BuildError> {
        let (mut settings, mut problems) = (Settings::default(), self.problems.clone());
        let mut is_complete = problems.is_empty();
        let dev =
            Text { origin: "-dev".into(), format: Format::Hcl, text: DEV.into(), is_file: false };
        for text in self.dev.then_some(&dev).into_iter().chain(&self.texts) {
            if let Err(error) = text.read_into(&mut settings, &mut problems) {
                problems.push(Problem::new(&text.origin, error.to_string()));
                is_complete = false;
            }
        }
        let built = check::build(&settings, self.dev, host);
        if !problems.is_empty() {
            let mut others = built.err().unwrap_or_default();
            // A key may be missing only because it is misspelled.
            others.retain(|it| is_complete && it.origin != DEFAULTS);
            return Err(BuildError::Unreadable(problems, others));
        }
        let mut config = built.map_err(BuildError::Invalid)?;
        config
            .warnings
            .extend(self.texts.iter().flat_map(|it| replaced_values(&it.origin, &it.text)));
        config.auto_reload = settings.is_on("auto_reload_config").then(|| self.into_watched());
        Ok(config)
    }

    /// The keys that can be read, also if [`build`](Self::build) finds problems.
    pub fn keys(&self) -> Vec<KeyUse> {
        let mut settings = Settings::default();
        for text in &self.texts {
            _ = text.read_into(&mut settings, &mut Vec::new());
        }
        settings.uses(settings.is_on("server"))
    }

    fn into_watched(self) -> WatchedFiles {
        let (files, others) = self.texts.into_iter().partition(|it| it.is_file);
        let watched = WatchedFiles {
            digest: 0,
            format: self.format,
            paths: self.paths,
            fixed: Self { texts: others, ..Self::default() }.named_paths(),
            named: Vec::new(),
            parsed: None,
        };
        watched.with(&Self { texts: files, ..Self::default() })
    }

    /// The files and directories that a reload reads, also if it fails because one is missing.
    fn named_paths(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for KeyUse { path, value, .. } in self.keys() {
            let is_reloaded = key::find(path).is_some_and(|it| it.support == Support::Reloaded);
            if is_reloaded && (path.ends_with("_file") || path.ends_with("ca_path")) {
                paths.extend(value.as_str().map(PathBuf::from));
            }
        }
        paths
    }

    fn dir(&mut self, path: &Path) {
        let known = |it: &PathBuf| self.format.or_else(|| format_of(it)).is_some() && it.is_file();
        let names = fs::read_dir(path)
            .and_then(|entries| entries.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>());
        match names {
            Err(error) => self.unreadable(path, &error),
            Ok(mut paths) => {
                paths.sort();
                let is_misspelt = |it: &&PathBuf| {
                    !known(it)
                        && format_of(it.as_os_str().to_ascii_lowercase().as_ref()).is_some()
                        && it.is_file()
                };
                self.problems.extend(paths.iter().filter(is_misspelt).map(|it| {
                    let message = "this file would be skipped. Write its extension in lower case, or move it away";
                    Problem::new(&it.to_string_lossy(), message)
                }));
                paths.retain(known);
                paths.iter().for_each(|it| self.file(it));
            }
        }
    }

    fn file(&mut self, path: &Path) {
        let Some(format) = self.format.or_else(|| format_of(path)) else {
            let message = "file must have a .hcl or .json extension, or config-format must be set";
            return self.problems.push(Problem::new(&path.to_string_lossy(), message));
        };
        match crate::text::read(path) {
            Ok(text) => self.texts.push(Text {
                origin: path.to_string_lossy().into(),
                format,
                text,
                is_file: true,
            }),
            Err(error) => self.unreadable(path, &error),
        }
    }

    fn text(&mut self, origin: &str, format: Format, text: String) {
        self.texts.push(Text { origin: origin.to_owned(), format, text, is_file: false });
    }

    fn unreadable(&mut self, path: &Path, error: &io::Error) {
        self.problems.push(Problem::new(&path.to_string_lossy(), describe(error)));
    }
}

impl WatchedFiles {
    /// Reads the files again. These are the ones that the configuration on the disk names now.
    pub(crate) fn read_again(self) -> Self {
        let mut sources = Sources::new(self.format);
        self.paths.iter().for_each(|it| sources.path(it));
        self.with(&sources)
    }

    fn with(mut self, files: &Sources) -> Self {
        let own = combined(files.texts.iter().map(|it| fnv1a(it.text.as_bytes())));
        if self.parsed.replace(own) != Some(own) {
            self.named = files.named_paths();
        }
        let others = self.fixed.iter().chain(&self.named).map(|it| digest_of(it));
        self.digest = combined(others.chain([own]));
        self
    }
}

/// A hash of the contents of a file, or of the files directly inside a directory.
fn digest_of(path: &Path) -> u64 {
    let of_file = |it: &Path| fnv1a(&fs::read(it).unwrap_or_default());
    let Ok(entries) = fs::read_dir(path) else { return of_file(path) };
    let mut files: Vec<_> =
        entries.flatten().map(|it| it.path()).filter(|it| !it.is_dir()).collect();
    files.sort();
    combined(files.iter().map(|it| of_file(it)))
}

fn combined(hashes: impl Iterator<Item = u64>) -> u64 {
    fnv1a(&hashes.flat_map(u64::to_le_bytes).collect::<Vec<_>>())
}

impl Text {
    fn read_into(
        &self,
        settings: &mut Settings,
        problems: &mut Vec<Problem>,
    ) -> Result<(), hcl::ParseError> {
        // Accept empty files in both formats, because some tools create a file before they fill it.
        if self.text.trim().is_empty() {
            return Ok(());
        }
        let (valid, invalid) = schema::read(hcl::parse(&self.text, self.format)?);
        let outline = if self.is_file { Outline::new(&self.text) } else { Outline::default() };
        settings.add(&self.origin, &outline, valid);
        for (path, message) in invalid {
            let line = match outline.name_lines(&path)[..] {
                [] => String::new(),
                [line] => format!("line {line}: "),
                [first, .., last] => format!("lines {first} and {last}: "),
            };
            problems.push(Problem::new(&self.origin, line + &message));
        }
        Ok(())
    }
}

/// Returns a warning for each value in `text` that a later one replaces.
pub(crate) fn replaced_values(origin: &str, text: &str) -> Vec<String> {
    let warning = |Replaced { path, lines: [lost, kept] }| {
        format!(
            "{origin}: {path} is set in line {lost} and again in line {kept}. Only the last value counts"
        )
    };
    Outline::new(text).replaced(schema::nesting).into_iter().map(warning).collect()
}

impl Problem {
    pub(crate) fn new(origin: &str, message: impl Into<String>) -> Self {
        Self { origin: origin.to_owned(), message: message.into() }
    }
}

impl fmt::Display for BuildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        if let Self::Unreadable(problems, _) = self {
            for group in problems.chunk_by(|a, b| a.origin == b.origin) {
                let (origin, count) = (&group[0].origin, group.len());
                let noun = if count == 1 { "error" } else { "errors" };
                lines.push(format!("failed to parse {origin}: {count} {noun} occurred:"));
                lines.extend(group.iter().map(|it| format!("\t* {}", it.message)));
            }
        }
        let (Self::Unreadable(_, problems) | Self::Invalid(problems)) = self;
        lines.extend(problems.iter().map(|it| format!("{} ({})", it.message, it.origin)));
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
    disable_keyring_file = true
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
    fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("inner.hcl")).unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        folder
    }

    #[test]
    fn the_files_of_a_directory_are_read_in_the_order_of_their_names() {
        let folder = folder(&[
            ("b.json", r#"{ "node_name": "b", "data_dir": "/nowhere", "retry_join": ["b"] }"#),
            ("a.hcl", "node_name = \"a\"\nretry_join = [\"a\"]\nbind_addr = \"127.0.0.1\""),
            ("b.1.json", ""),
            ("c.txt", "not read"),
            ("inner.hcl/d.hcl", "node_name = \"d\""),
        ]);
        let mut sources = Sources::new(None);
        sources.path(folder.path());
        let config = sources.build(&Host::default()).unwrap();
        assert_eq!((config.node_name.as_str(), config.join.retry_join.len()), ("b", 2));
        let sources = ["a", "b"].map(|it| JoinSource::Address(it.to_owned()));
        assert_eq!(config.join.retry_join, sources);
    }

    #[test]
    fn problems_of_names_and_of_values_are_reported_together_with_their_lines() {
        let hcl =
            "datadir = \"/a\"\nports { http = 99999 }\nports { dns = \"x\" }\nraft_multiplier = 1";
        let json = "{\"services\": [\n{\"name\": \"a\"},\n{\"id\": \"b\"}]}";
        let folder = folder(&[("a.hcl", hcl), ("b.json", json)]);
        let mut sources = Sources::new(None);
        sources.path(folder.path());
        let error = sources.build(&Host::default()).unwrap_err().to_string();
        let want = "failed to parse /a.hcl: 3 errors occurred:\n\
                    \t* line 1: invalid config key datadir. Did you mean data_dir?\n\
                    \t* line 3: 'ports.dns' expected type 'int', got unconvertible type 'string'\n\
                    \t* line 4: invalid config key raft_multiplier. Did you mean performance.raft_multiplier?\n\
                    ports.http: invalid port: 99999 (/a.hcl:2)\n\
                    services \"b\": Missing service name (/b.json:3)";
        assert_eq!(error.replace(folder.path().to_str().unwrap(), ""), want);
    }

    #[test]
    fn the_watched_files_are_those_that_the_configuration_names_now() {
        let folder = folder(&[("a.hcl", "")]);
        let at = |name: &str| folder.path().join(name);
        let mut sources = Sources::new(None);
        sources.path(&at("a.hcl"));
        sources.fragment(&format!("tls {{ defaults {{ ca_path = {:?} }} }}", at("inner.hcl")));
        let names = |file| format!("cert_file = {:?}\npid_file = {:?}", at(file), at("pid"));
        let steps = [
            ("a.hcl", names("old"), true),
            ("old", "1".into(), true),
            ("pid", "1".into(), false),
            ("a.hcl", names("new"), true),
            ("old", "2".into(), false),
            ("new", "1".into(), true),
            ("new", "1".into(), false),
            ("inner.hcl/ca.pem", "1".into(), true),
            ("inner.hcl/ca.pem", "2".into(), true),
        ];
        let mut watched = sources.into_watched();
        assert_eq!(watched.clone().read_again().digest, watched.digest);
        for (file, text, is_change) in steps {
            let before = watched.digest;
            fs::write(at(file), &text).unwrap();
            watched = watched.read_again();
            assert_eq!(watched.digest != before, is_change, "{file}: {text}");
        }
    }

    #[test]
    fn each_unreadable_source_is_reported() {
        let folder = folder(&[("c.txt", "server = true"), ("d.json", "{")]);
        let (text, json) = (folder.path().join("c.txt"), folder.path().join("d.json"));
        let mut sources = Sources::new(None);
        [&PathBuf::from("/nowhere.hcl"), &text, &json].iter().for_each(|it| sources.path(it));
        let Err(BuildError::Unreadable(problems, _)) = sources.build(&Host::default()) else {
            panic!("the build succeeded without a readable source");
        };
        let origins: Vec<_> = problems.iter().map(|it| it.origin.as_str()).collect();
        let (text, json) = (text.to_str().unwrap(), json.to_str().unwrap());
        assert_eq!(origins, ["/nowhere.hcl", text, json]);
        assert_eq!(problems[0].message, "no such file or directory");
        assert!(problems[1].message.starts_with("file must have a .hcl or .json extension"));
    }
}
