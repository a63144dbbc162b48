//! The keys in which `tribune env` and `tribune template` report, as these commands and the web interface read them.

use tribune_base::secret::Digest;
use tribune_base::text::shell_word;

/// The folder of all reports and rollouts.
pub const FOLDER: &str = "delivery/";

/// The folder with the reports of the instances of an application.
pub fn reports_of(application: &str) -> String {
    format!("{FOLDER}{application}/instances/")
}

/// The folder through which the instances of an application take turns.
pub fn rollout_of(application: &str) -> String {
    format!("{FOLDER}{application}/.rollout/")
}

/// The key with the last failures of changes. It stays after a later change has succeeded.
pub fn failures_key(application: &str) -> String {
    rollout_of(application) + "failures"
}

/// What an instance reports while the failure of the instance `failed` keeps it from the current keys.
pub fn halted_reason(failed: &str, application: &str) -> String {
    format!(
        "{failed}{HALTED} Change them, or run `tribune delivery resume {}`",
        shell_word(application)
    )
}

/// All releases have this text in a [`halted_reason`].
pub(crate) const HALTED: &str = " has failed with these keys.";

/// Whether a key is in one of these folders.
pub fn is_reserved(key: &str) -> bool {
    let below_name = key.strip_prefix(FOLDER).and_then(|it| it.split_once('/'));
    below_name.is_some_and(|it| it.1.starts_with("instances/") || it.1.starts_with(".rollout/"))
}

/// Whether an instance that reads `prefix` gets this key. It gets no reports, or each would cause the next one.
pub fn covers(prefix: &str, key: &str) -> bool {
    key.starts_with(prefix) && !is_reserved(key) && neighbour(prefix, key).is_none()
}

/// The folder of a key, if the prefix is only the beginning of its name: `shop/northwest` for `shop/north`.
pub fn neighbour<'a>(prefix: &str, key: &'a str) -> Option<&'a str> {
    let rest = key.strip_prefix(prefix)?.find('/')?;
    (rest != 0 && !prefix.is_empty() && !prefix.ends_with('/')).then(|| &key[..prefix.len() + rest])
}

/// Names a version of keys. It is made of their names and the indexes of their last changes, so it reveals no value.
pub fn version(keys: &mut dyn Iterator<Item = (&str, u64)>) -> String {
    let lines: String = keys.map(|(key, index)| format!("{key:?} {index}\n")).collect();
    format!("{:.16}", Digest::of(&[lines.as_bytes()]).to_string())
}
