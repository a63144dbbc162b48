//! `tribune check`: programs for script checks, with the exit codes of Nagios plugins.
//!
//! The cache of ZFS counts as available, except for its minimum. If a figure cannot be measured, the check is critical
//! and says why.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use tribune_io::platform::machine;

use super::terminal::{Failure, Terminal, describe};

#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Fail if a file system is too full, by its space or its inodes
    Disk {
        #[command(flatten)]
        limits: Limits,
        /// Any file or directory on that file system.
        #[arg(value_name = "PATH", default_value = "/")]
        path: PathBuf,
    },
    /// Fail if too little of the machine's memory is available
    Memory(Limits),
}

#[derive(Args, Debug)]
pub(crate) struct Limits {
    /// Exit with 2, which is critical, if more than this share is used. A failure to measure exits with 3.
    #[arg(long, default_value_t = 90, value_name = "percent", value_parser = value_parser!(u8).range(..=100))]
    critical: u8,
    /// Exit with 1, which is a warning, if more than this share is used.
    #[arg(long, value_name = "percent", value_parser = value_parser!(u8).range(..=100))]
    warning: Option<u8>,
}

impl Check {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (subject, used, limits) = match self {
            Self::Disk { limits, path } => {
                (format!("The disk of {}", path.display()), machine::disk_use(path), limits)
            }
            Self::Memory(limits) => ("Memory".to_owned(), machine::memory_use(), limits),
        };
        let (code, text) = match used {
            Ok(percent) => limits.judge(percent),
            Err(error) => (UNKNOWN, format!("cannot be measured: {}", describe(&error))),
        };
        terminal.line(format!("{subject} {text}"));
        if code == PASSING { Ok(()) } else { Err(Failure::silent(code)) }
    }
}

impl Limits {
    /// Returns the exit code, and the end of a sentence.
    fn judge(&self, percent: f64) -> (u8, String) {
        // Rounded up as by `df`. Decimals would give the catalog a new output at each run.
        let text = format!("is {} % full", percent.ceil());
        for (code, limit) in [(CRITICAL, Some(self.critical)), (WARNING, self.warning)] {
            if let Some(limit) = limit
                && f64::from(limit) < percent
            {
                return (code, format!("{text}, which is above {limit} %"));
            }
        }
        (PASSING, text)
    }
}

const PASSING: u8 = 0;
const WARNING: u8 = 1;
const CRITICAL: u8 = 2;
pub(super) const UNKNOWN: u8 = 3;

#[test]
fn a_check_fails_only_above_its_limits() {
    let cases = [
        (None, 90.0, PASSING, "is 90 % full"),
        (None, 90.01, CRITICAL, "is 91 % full, which is above 90 %"),
        (Some(80), 80.0, PASSING, "is 80 % full"),
        (Some(80), 89.5, WARNING, "is 90 % full, which is above 80 %"),
        (Some(80), 100.0, CRITICAL, "is 100 % full, which is above 90 %"),
    ];
    for (warning, percent, code, text) in cases {
        assert_eq!(Limits { critical: 90, warning }.judge(percent), (code, text.to_owned()));
    }
}
