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

/// The first of several words that is an assignment or a whole line in the place of the program, a redirection such as
/// `>log`, or only a variable.
fn shell_syntax_in(words: &[String]) -> Option<&String> {
    let [program, arguments @ ..] = words else { return None };
    if arguments.is_empty() {
        return None;
    }
    if program.contains(['=', ' ']) && !Path::new(program).exists() {
        return Some(program);
    }
    let is_name = |it: &str| {
        it.starts_with(|it: char| it.is_ascii_alphabetic())
            && it.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    arguments.iter().find(|word| {
        let is_redirection =
            word.trim_start_matches(['1', '2']).starts_with('>') && !word.contains([' ', '=']);
        is_redirection
            || word.strip_prefix('$').is_some_and(|it| is_name(it.trim_matches(['{', '}'])))
    })
}

/// The first of several words that is only an operator of the shell, such as `&&`, `>` or `2>&1`.
pub(super) fn operator_in(words: &[String]) -> Option<&String> {
    words.iter().skip(1).find(|word| {
        let rest = word.trim_start_matches(|it: char| it.is_ascii_digit());
        let rest = ["&1", "&2"].iter().find_map(|it| rest.strip_suffix(it)).unwrap_or(rest);
        !rest.is_empty() && rest.chars().all(|it| "&|;<>".contains(it))
    })
}
