//! `tribune validate`

use std::path::PathBuf;

use clap::Args;

use super::agent::Language;
use super::terminal::{Failure, Terminal};
use crate::config::{Host, KeyUse, Sources};

/// Check configuration files
#[derive(Args, Debug)]
pub(crate) struct Validate {
    /// The format of files whose names do not end in .hcl or .json.
    #[arg(long, value_name = "format")]
    config_format: Option<Language>,
    /// List each key with its value, its file and line, and its effect.
    #[arg(long)]
    explain: bool,
    /// Print nothing if the configuration is valid.
    #[arg(long)]
    quiet: bool,
    /// Configuration files, or directories that contain them.
    #[arg(value_name = "FILE_OR_DIRECTORY")]
    args: Vec<PathBuf>,
}

impl Validate {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let host = Host { is_stand_in: true, ..Host::probe() };
        let config = sources(&self.args, self.config_format)?.build(&host);
        let config = config.map_err(|error| format!("Config validation failed: {error}"))?;
        if !self.quiet {
            config.warnings.iter().for_each(|it| terminal.note(it));
            if self.explain {
                config.keys.iter().for_each(|it| terminal.line(explain(it)));
            } else {
                config.unsupported.iter().for_each(|it| terminal.note(it.to_string()));
                config
                    .keys
                    .iter()
                    .filter(|it| it.is_unneeded())
                    .for_each(|it| terminal.note(it.to_string()));
            }
            terminal.line("Configuration is valid!");
        }
        Ok(())
    }
}

/// Reads the files and directories that a command has got as arguments.
pub(super) fn sources(paths: &[PathBuf], format: Option<Language>) -> Result<Sources, Failure> {
    if paths.is_empty() {
        return Err(Failure::new("Must specify at least one config file or directory"));
    }
    let mut sources = Sources::new(format.map(Into::into));
    paths.iter().for_each(|it| sources.path(it));
    Ok(sources)
}

fn explain(key: &KeyUse) -> String {
    let KeyUse { path, value, origin, replaced, .. } = key;
    let replaced: String = replaced.iter().map(|it| format!(", replaces {it}")).collect();
    format!("{path} = {value} ({origin}{replaced})\n    {}", key.effect())
}
