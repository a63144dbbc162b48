//! `tribune config migrate`

use std::path::PathBuf;

use clap::Args;

use super::agent::Language;
use super::terminal::{Failure, Terminal};
use crate::config::{BuildError, Host};

/// Say, line by line, what Tribune does differently with the configuration of a Consul agent
#[derive(Args, Debug)]
pub(crate) struct Migrate {
    /// Also list the keys that work as before.
    #[arg(long)]
    all: bool,
    /// The format of files whose names do not end in .hcl or .json.
    #[arg(long, value_name = "format")]
    config_format: Option<Language>,
    /// Configuration files, or directories that contain them. They are not changed.
    #[arg(value_name = "FILE_OR_DIRECTORY")]
    args: Vec<PathBuf>,
}

impl Migrate {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let sources = super::validate::sources(&self.args, self.config_format)?;
        let keys = sources.keys();
        let (problems, warnings) = match sources.build(&Host::probe()) {
            Ok(config) => (Vec::new(), config.warnings),
            Err(BuildError::Invalid(problems)) => (problems, Vec::new()),
            Err(BuildError::Unreadable(first, others)) => ([first, others].concat(), Vec::new()),
        };
        let mut lines = Vec::new();
        for problem in &problems {
            let (origin, message) = (&problem.origin, &problem.message);
            lines.push(match message.strip_prefix("line ").and_then(|it| it.split_once(": ")) {
                Some((line, message)) => (format!("{origin}:{line}"), format!("error: {message}")),
                None => (origin.clone(), format!("error: {message}")),
            });
        }
        for key in &keys {
            let is_valid = problems.iter().all(|it| it.origin != key.origin);
            let same = || (self.all && is_valid).then(|| "works as before".to_owned());
            let text = key.difference().or_else(same);
            lines.extend(text.map(|it| (key.origin.clone(), format!("{} {it}", key.path))));
        }
        lines.sort_by(|a, b| position(&a.0).cmp(&position(&b.0)));
        lines.iter().for_each(|(origin, text)| terminal.line(format!("{origin}: {text}")));
        warnings.iter().for_each(|it| terminal.line(format!("warning: {it}")));
        let different = keys.iter().filter(|it| it.difference().is_some()).count();
        terminal.line(format!(
            "Keys: {}, different: {different}, errors: {}",
            keys.len(),
            problems.len()
        ));
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Failure::new("Tribune does not start until the errors are fixed."))
        }
    }
}

/// The file and the line of an origin.
fn position(origin: &str) -> (&str, u32) {
    origin
        .rsplit_once(':')
        .and_then(|(file, line)| Some((file, line.parse().ok()?)))
        .unwrap_or((origin, 0))
}
