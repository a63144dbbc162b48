//! The flag `-shell` of the commands that run a program.

use clap::{ArgAction, Args};

use crate::program::Program;

#[derive(Args, Debug)]
pub(super) struct Shell {
    /// Run the program with a shell: the one in the variable SHELL, or /bin/sh. The default is true.
    #[arg(long, value_name = "bool", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set)]
    shell: Option<bool>,
}

impl Shell {
    /// The program in `args`, unless they are empty.
    pub(super) fn program(&self, args: &[String]) -> Option<Program> {
        Program::from_args(args, self.shell != Some(false))
    }
}
