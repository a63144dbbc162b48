//! The keys that a directory stands for.
//!
//! `-normalize` also converts UTF-16 that has a byte order mark. Without that option, the command warns of what it
//! would change.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use clap::Args;
use tribune_api::syntax::{self, ListFormat};
use tribune_base::text;

use crate::cli::kv::directory::{self, Exclusion, Exclusions};

#[derive(Args, Debug)]
pub(super) struct SourceOptions {
    /// Skip the files that match this pattern, as in .gitignore, and do not prune their keys. With a leading !, apply
    /// them although they look like local secrets or backups. May be repeated.
    #[arg(long, value_name = "pattern")]
    exclude: Vec<String>,
    /// Give each setting in a YAML, JSON, .properties or .env file its own key.
    #[arg(long)]
    expand: bool,
    /// Like -expand, and give each item of a list its own key, as Spring binds them: `hosts[0]`.
    #[arg(long)]
    expand_lists: bool,
    /// Store texts as UTF-8 with LF, without a byte order mark, and a single line without its line break.
    #[arg(long)]
    normalize: bool,
}

/// All names are below the folder.
pub(super) struct Source {
    pub(super) keys: BTreeMap<String, Wanted>,
    /// The path of each file without settings and of each empty folder, by the prefix that its keys would have.
    pub(super) empty: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
    pub(super) is_expanded: bool,
    exclusions: Exclusions,
    /// The prefixes that the settings of excluded files would have.
    excluded_prefixes: Vec<String>,
    /// The settings of an excluded `.env`, which share their folder with other keys.
    excluded_keys: BTreeSet<String>,
}

/// The value that the directory has for a key.
pub(super) struct Wanted {
    pub(super) value: Vec<u8>,
    /// The file, and the line of a setting.
    pub(super) origin: String,
    pub(super) is_whole_file: bool,
}

impl SourceOptions {
    /// Returns all errors.
    pub(super) fn read(&self, root: &Path, folder: &str) -> Result<Source, Vec<String>> {
        let exclusions = Exclusions::new(&self.exclude).map_err(|it| vec![it])?;
        let directory = directory::read(root, &exclusions).map_err(|it| vec![it])?;
        let origin = |name: &str| root.join(name).display().to_string();
        let mut source = Source {
            keys: BTreeMap::new(),
            empty: directory.empty_folders.iter().map(|it| (it.clone(), origin(it))).collect(),
            warnings: directory.warnings,
            is_expanded: self.expand || self.expand_lists,
            exclusions,
            excluded_prefixes: Vec::new(),
            excluded_keys: BTreeSet::new(),
        };
        for name in &directory.excluded {
            self.exclude_settings(root, folder, name, &mut source);
        }
        let mut errors = directory.errors;
        for (name, content) in directory.files {
            let origin = origin(&name);
            let wanted: Vec<_> = match self.settings(folder, &name, &content) {
                Some(Ok(settings)) => {
                    if settings.is_empty() {
                        source.empty.insert(prefix_of(&name), origin.clone());
                    }
                    settings.into_iter().map(|it| setting(&name, &origin, it)).collect()
                }
                Some(Err(why)) => {
                    errors.push(format!("{origin}: {why}"));
                    continue;
                }
                None => {
                    let value =
                        self.normalize.then(|| normalized(&content)).flatten().unwrap_or(content);
                    vec![(name, Wanted { value, origin, is_whole_file: true })]
                }
            };
            for (name, it) in wanted {
                match source.keys.get(&name) {
                    Some(first) => errors.push(format!(
                        "{}: the key {name:?} is also in {}",
                        it.origin, first.origin
                    )),
                    None => _ = source.keys.insert(name, it),
                }
            }
        }
        if errors.is_empty() { Ok(source) } else { Err(errors) }
    }

    /// Keeps the settings of an excluded file from being pruned.
    fn exclude_settings(&self, root: &Path, folder: &str, name: &str, source: &mut Source) {
        if self.settings(folder, name, b"").is_none() {
            return;
        }
        let path = root.join(name);
        let content = (is_nameless(name) && path.is_file()).then(|| fs::read(path).ok()).flatten();
        match content.and_then(|it| self.settings(folder, name, &it)?.ok()) {
            Some(settings) => {
                source.excluded_keys.extend(settings.iter().map(|it| prefix_of(name) + &it.path));
            }
            None => source.excluded_prefixes.push(prefix_of(name)),
        }
    }

    /// `None`: the file stays whole.
    fn settings(
        &self,
        folder: &str,
        name: &str,
        content: &[u8],
    ) -> Option<Result<Vec<syntax::Setting>, String>> {
        if !(self.expand || self.expand_lists) || syntax::is_flag(&format!("{folder}{name}")) {
            return None;
        }
        let lists = if self.expand_lists { ListFormat::Indexed } else { ListFormat::Json };
        syntax::expand(name, content, lists)
    }
}

impl Source {
    /// Why the directory does not decide about the key with this name.
    pub(super) fn exclusion(&self, name: &str) -> Option<Exclusion> {
        if self.excluded_keys.contains(name)
            || self.excluded_prefixes.iter().any(|it| name.starts_with(it))
        {
            return Some(Exclusion::Requested);
        }
        self.exclusions.find(name, false)
    }
}

/// Whether a file has only an extension, like `.env`.
fn is_nameless(file: &str) -> bool {
    file.rsplit_once('.').is_some_and(|it| it.0.is_empty() || it.0.ends_with('/'))
}

/// The settings of `app.yml` are below `app/`, and those of `.env` directly in its folder.
fn prefix_of(file: &str) -> String {
    let stem = file.rsplit_once('.').map_or(file, |it| it.0);
    if is_nameless(file) { stem.to_owned() } else { format!("{stem}/") }
}

fn setting(file: &str, origin: &str, setting: syntax::Setting) -> (String, Wanted) {
    let syntax::Setting { path, value, line } = setting;
    let mut name = prefix_of(file) + &path;
    // A file that is one list gives one key.
    if path.is_empty() && !is_nameless(file) {
        name.pop();
    }
    let origin = format!("{origin}: line {line}");
    (name, Wanted { value: value.into(), origin, is_whole_file: false })
}

/// A text without what editors add. `None`: the content is binary.
fn normalized(content: &[u8]) -> Option<Vec<u8>> {
    let text = text::decode(content).ok()?;
    if text.contains(|it: char| it.is_control() && !it.is_whitespace()) {
        return None;
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    Some(Some(text.trim_end_matches('\n')).filter(|it| !it.contains('\n')).unwrap_or(&text).into())
}

/// What an editor may have added to a value.
pub(super) fn residue(key: &str, value: &[u8]) -> Option<&'static str> {
    let clean = normalized(value).filter(|it| it != value)?;
    if !value.starts_with(&clean) {
        return Some("its byte order mark, CR LF or UTF-16");
    }
    // A parser ignores it.
    syntax::expand(key, value, ListFormat::Json).is_none().then_some("its final line break")
}
