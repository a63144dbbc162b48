//! What has to change so that a folder equals a directory.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Args;
use tribune_api::{delivery, syntax};
use tribune_base::text;

use crate::cli::kv::Pair;
use crate::cli::kv::change::{Change, Row};
use crate::cli::kv::directory::{self, Files};

#[derive(Args, Debug)]
pub(super) struct Rules {
    /// Give each setting in a YAML, JSON, .properties or .env file its own key.
    #[arg(long)]
    expand: bool,
    /// Store texts as UTF-8 with LF, without a byte order mark, and a single line without its line break.
    #[arg(long)]
    normalize: bool,
    /// Also change and prune feature flags that exist.
    #[arg(long)]
    overwrite: bool,
    /// Delete the keys of the folder that the directory lacks.
    #[arg(long)]
    pub(super) prune: bool,
    /// Write values also if their syntax is wrong.
    #[arg(long)]
    skip_checks: bool,
}

/// The value that the directory has for a key.
pub(super) struct Wanted {
    value: Vec<u8>,
    /// The file, and the line of a setting.
    origin: String,
    is_whole_file: bool,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    pub(super) warnings: Vec<String>,
    pub(super) errors: Vec<String>,
}

impl Rules {
    /// The keys for the files by their names below `folder`, or all errors.
    pub(super) fn keys(
        &self,
        root: &Path,
        files: Files,
        folder: &str,
    ) -> Result<BTreeMap<String, Wanted>, Vec<String>> {
        let (mut keys, mut errors) = (BTreeMap::<_, Wanted>::new(), Vec::new());
        for (name, content) in files {
            let origin = root.join(&name).display().to_string();
            let expands = self.expand && !syntax::is_flag(&format!("{folder}{name}"));
            let wanted: Vec<_> = match expands.then(|| syntax::expand(&name, &content)).flatten() {
                Some(Ok(settings)) => {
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
                match keys.get(&name) {
                    Some(first) => errors.push(format!(
                        "{}: the key {name:?} is also in {}",
                        it.origin, first.origin
                    )),
                    None => _ = keys.insert(name, it),
                }
            }
        }
        if errors.is_empty() { Ok(keys) } else { Err(errors) }
    }

    pub(super) fn plan(
        &self,
        wanted: &BTreeMap<String, Wanted>,
        stored: Vec<Pair>,
        folder: &str,
    ) -> Plan {
        let named = |it: Pair| Some((it.key.strip_prefix(folder)?.to_owned(), it));
        let (stored, mut plan): (BTreeMap<_, _>, _) =
            (stored.into_iter().filter_map(named).collect(), Plan::default());
        for (name, Wanted { value, origin, is_whole_file }) in wanted {
            let (key, old) = (format!("{folder}{name}"), stored.get(name).cloned().map(Row::from));
            let previous = old.as_ref().map(|it| &*it.value);
            if previous == Some(value) {
                continue;
            }
            let checked = if *is_whole_file {
                syntax::check(&key, value, previous)
            } else {
                syntax::check_flag(&key, value)
            };
            if let Err(why) = checked {
                if self.skip_checks { &mut plan.warnings } else { &mut plan.errors }
                    .push(format!("{origin}: {why}"));
            }
            if let Some(why) = stored.get(name).and_then(|it| self.protection(it)) {
                plan.warnings.push(format!("{key} stays as it is: {why}"));
                continue;
            }
            if let Some(residue) =
                residue(&key, value).filter(|_| *is_whole_file && !syntax::is_flag(&key))
            {
                plan.warnings.push(format!(
                    "{origin}: the value keeps {residue}, unless you add -normalize"
                ));
            }
            let new = Row {
                value: value.clone(),
                flags: old.as_ref().map_or(0, |it| it.flags),
                index: 0,
            };
            plan.changes.push(Change { key, old, new: Some(new) });
        }
        for (name, pair) in stored.iter().filter(|it| self.prune && !wanted.contains_key(it.0)) {
            if delivery::is_reserved(&pair.key) || pair.key.ends_with('/') && pair.value.is_none() {
                continue;
            }
            // An export has left such keys out. A setting in a file can have any name.
            match self
                .protection(pair)
                .or_else(|| directory::obstacle(name, &stored).filter(|_| !self.expand))
            {
                Some(why) => plan.warnings.push(format!("{} is not pruned: {why}", pair.key)),
                None => plan.changes.push(Change {
                    key: pair.key.clone(),
                    old: Some(pair.clone().into()),
                    new: None,
                }),
            }
        }
        plan
    }

    /// Why a key that exists must not change.
    fn protection(&self, pair: &Pair) -> Option<&'static str> {
        if pair.session.is_some() {
            return Some("a session has locked it");
        }
        (syntax::is_flag(&pair.key) && !self.overwrite)
            .then_some("a feature flag changes only with -overwrite")
    }
}

/// `db/pool` in `app.yml` becomes `app/db/pool`. The settings of `.env` stand directly in its folder.
fn setting(file: &str, origin: &str, setting: syntax::Setting) -> (String, Wanted) {
    let syntax::Setting { path, value, line } = setting;
    let stem = file.rsplit_once('.').map_or(file, |it| it.0);
    let slash = if stem.is_empty() || stem.ends_with('/') || path.is_empty() { "" } else { "/" };
    (
        format!("{stem}{slash}{path}"),
        Wanted {
            value: value.into(),
            origin: format!("{origin}: line {line}"),
            is_whole_file: false,
        },
    )
}

/// A text without what editors add. `None`: the content is binary.
fn normalized(content: &[u8]) -> Option<Vec<u8>> {
    let is_marked = content.starts_with(&[0xff, 0xfe]) || content.starts_with(&[0xfe, 0xff]);
    let text = text::decode(content)
        .ok()
        .filter(|it| is_marked || it.is_ascii() || !content.contains(&0))?;
    if text.contains(|it: char| it.is_control() && !it.is_whitespace()) {
        return None;
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    Some(Some(text.trim_end_matches('\n')).filter(|it| !it.contains('\n')).unwrap_or(&text).into())
}

/// What an editor may have added to a value.
fn residue(key: &str, value: &[u8]) -> Option<&'static str> {
    let clean = normalized(value).filter(|it| it != value)?;
    if !value.starts_with(&clean) {
        return Some("its byte order mark, CR LF or UTF-16");
    }
    // A parser ignores it.
    syntax::expand(key, value).is_none().then_some("its final line break")
}
