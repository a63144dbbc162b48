//! The flag `-shell` of the commands that run a program.

use std::path::Path;

use clap::{ArgAction, Args};

use crate::program::Program;

#[derive(Args, Debug)]
pub(super) struct Shell {
    /// Join the words into a line for the shell in the variable SHELL, or /bin/sh. By default, one word is such a line, and
    /// several are a program and its arguments.
    #[arg(long, value_name = "bool", requires = "args", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set)]
    shell: Option<bool>,
}

impl Shell {
    /// The program in `args`, unless they are empty.
    pub(super) fn program(&self, args: &[String]) -> Result<Option<Program>, String> {
        if self.shell.is_none()
            && let Some(word) = operator_in(args).or_else(|| shell_syntax_in(args))
        {
            return Err(format!(
                "Error! No shell reads several words, so {word:?} would be taken literally. For a shell, quote the \
                 whole command as one word. For the literal word, add -shell=false"
            ));
        }
        Ok(Program::from_args(args, self.shell.unwrap_or(args.len() == 1)))
    }
}

/// The first of several words that is meant for a shell: an assignment or a whole line in the place of the program, or
/// such an argument. A shell among the words reads the one after its `-c` itself.
fn shell_syntax_in(words: &[String]) -> Option<&String> {
    let [program, _, ..] = words else { return None };
    if program.contains(['=', ' ']) && !Path::new(program).exists() {
        return Some(program);
    }
    for (place, word) in words.iter().enumerate().skip(1) {
        if is_for_shell(word) && !awaits_script(&words[..place]) {
            return Some(word);
        }
    }
    None
}

/// Whether the words end with a shell and only options, the last of which is `-c`, or a group such as `-lc` or `-ce`.
fn awaits_script(words: &[String]) -> bool {
    let [earlier @ .., option] = words else { return false };
    let Some(program) = earlier.iter().rfind(|it| !it.starts_with('-')) else { return false };
    let is_short_option = option.starts_with('-') && !option.starts_with("--");
    is_short_option
        && option.contains('c')
        && SHELLS.iter().any(|it| Path::new(program).ends_with(it))
}

const SHELLS: [&str; 8] = ["ash", "bash", "dash", "fish", "ksh", "sh", "su", "zsh"];

/// Whether an argument has an expansion before its first space, or is a redirection, the end of a command or a pattern
/// for paths. Many programs take other patterns and URLs themselves.
fn is_for_shell(word: &str) -> bool {
    let first = word.split(char::is_whitespace).next().unwrap_or_default();
    let begins_expansion = |it: char| it.is_ascii_alphabetic() || "{(".contains(it);
    let has_variable = first.split('$').skip(1).any(|it| it.starts_with(begins_expansion));
    if has_variable || first.contains('`') || first.starts_with("~/") {
        return true;
    }
    let is_redirection =
        word.trim_start_matches(['1', '2']).starts_with('>') && !word.contains('=');
    let is_pattern = word.contains("/*") && !word.starts_with('-');
    first == word && (is_redirection || is_pattern || word.ends_with(';'))
}

/// The first of several words that is only an operator of the shell, such as `&&`, `>` or `2>&1`.
pub(super) fn operator_in(words: &[String]) -> Option<&String> {
    words.iter().skip(1).find(|word| {
        let rest = word.trim_start_matches(|it: char| it.is_ascii_digit());
        let rest = ["&1", "&2"].iter().find_map(|it| rest.strip_suffix(it)).unwrap_or(rest);
        !rest.is_empty() && rest.chars().all(|it| "&|;<>".contains(it))
    })
}
