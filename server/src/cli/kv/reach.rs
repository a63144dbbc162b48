//! Keeps a command that changes all keys with a prefix from reaching further than meant.

use tribune_api::history::Ambiguity;
use tribune_base::text::shell_word;
use tribune_client::text::one_line;

/// Refuses a prefix that is missing or empty, as from a variable that is not set.
pub(super) fn require_prefix(args: &[String]) -> Result<(), String> {
    if args.iter().all(String::is_empty) {
        return Err("Error! Missing KEY_OR_PREFIX argument. For all keys, write /".to_owned());
    }
    Ok(())
}

/// Whether a prefix has one meaning, whichever keys exist.
pub(super) fn is_folder(prefix: &str) -> bool {
    prefix.is_empty() || prefix.ends_with('/')
}

/// Refuses a prefix that matches the neighbours of a folder.
pub(super) fn check<'a>(prefix: &str, keys: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let Some(found) = Ambiguity::find(prefix, keys) else { return Ok(()) };
    Err(one_line(&format!("Error! Nothing was changed: {found}. {}", spellings(prefix))))
}

pub(super) fn spellings(prefix: &str) -> String {
    format!(
        "For the folder, write {}. For all keys that begin like this, add -partial",
        shell_word(&format!("{prefix}/"))
    )
}
