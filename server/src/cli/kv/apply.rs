//! `tribune kv apply`

mod plan;

use std::path::PathBuf;

use clap::Args;
use tribune_client::blocking::block_on;
use tribune_client::text::one_line;

use super::change::Change;
use super::transaction::{WriteError, Writer};
use super::{directory, folder, list, verify};
use crate::cli::client::Client;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};
use plan::{Plan, Rules};

/// Make a folder of keys equal to a directory, in one transaction
#[derive(Args, Debug)]
pub(crate) struct Apply {
    /// The folder of the keys, or / for all keys.
    #[arg(long, default_value = "", value_name = "string")]
    prefix: String,
    /// Check the files and show the changes, but write nothing. The exit code is 2 if there are changes.
    #[arg(long)]
    dry_run: bool,
    /// Allow several transactions, if the changes exceed one.
    #[arg(long)]
    in_parts: bool,
    /// Show the keys that change, without their values.
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    rules: Rules,
    #[command(flatten)]
    verification: verify::Options,
    #[command(flatten)]
    target: Target,
    /// The directory with the files.
    #[arg(value_name = "DIRECTORY")]
    args: Vec<PathBuf>,
}

/// How many errors, and how many warnings, are shown.
const NOTES_MAX: usize = 50;

impl Apply {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let [root] = &self.args[..] else {
            return Err(Failure::new("Error! Expected one DIRECTORY, after the options"));
        };
        if self.prefix.is_empty() {
            return Err(Failure::new("Error! Missing -prefix. For all keys, write -prefix=/"));
        }
        self.verification.check()?;
        let folder = folder(&self.prefix)?;
        let files = directory::read(root).map_err(|it| refused(&[it]))?;
        let wanted = self.rules.keys(root, files, &folder).map_err(|it| refused(&it))?;
        if wanted.is_empty() {
            return Err(refused(&[format!("{} is empty", root.display())]));
        }
        let mut client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        // An old answer could hide a difference.
        client.api.shared.retain(|it| it.0 != "stale");
        let (stored, hides_some) = list(&client, &folder)?;
        let Plan { changes, warnings, mut errors } = self.rules.plan(&wanted, stored, &folder);
        errors.extend(
            (hides_some && self.rules.prune)
                .then(|| format!("-prune needs all keys of {folder}, but the token hides some")),
        );
        if !errors.is_empty() {
            return Err(refused(&errors));
        }
        first(&warnings).for_each(|it| terminal.note(format!("Warning: {it}")));
        self.show(&changes, terminal);
        if self.dry_run {
            return if changes.is_empty() { Ok(()) } else { Err(Failure::silent(2)) };
        }
        let keys = wanted.keys().map(|it| format!("{folder}{it}")).collect();
        block_on(&client.runtime, async {
            let watch = self
                .verification
                .begin(&client.api, keys, &changes, terminal)
                .await
                .map_err(|it| refused(&[it]))?;
            self.write(&client, &folder, changes, watch, terminal).await
        })
    }

    fn show(&self, changes: &[Change], terminal: &mut Terminal<'_>) {
        let verb = |it: &Change| match (&it.old, &it.new) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "change",
        };
        for it in changes {
            terminal.line(if self.quiet {
                format!("{} {}", verb(it), one_line(&it.key))
            } else {
                it.unified()
            });
        }
        let count =
            |name| format!("{} to {name}", changes.iter().filter(|it| verb(it) == name).count());
        terminal.line(if changes.is_empty() {
            "No changes".to_owned()
        } else {
            ["create", "change", "delete"].map(count).join(", ")
        });
    }

    async fn write(
        &self,
        client: &Client,
        folder: &str,
        mut changes: Vec<Change>,
        watch: Option<verify::Watch>,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let mut writer = Writer::new(&client.api, folder, self.in_parts);
        let cause = match (writer.write(&mut changes).await, writer.written) {
            (Err(WriteError::TooLarge(why)), _) => {
                return Err(refused(&[format!(
                    "the changes exceed one transaction, and -in-parts allows several: {why}"
                )]));
            }
            (Err(error @ WriteError::Unknown(_)), _) => {
                return Err(format!("Error! Run the command again, because {error}").into());
            }
            (Err(error), 0) => return Err(refused(&[error.to_string()])),
            (Err(error), _) => error.to_string(),
            (Ok(()), written) => {
                if written != 0 {
                    terminal.line("The changes are written");
                }
                let Some(watch) = watch else { return Ok(()) };
                let Err(cause) = watch.run(written != 0, terminal).await else {
                    let confirmed = writer.confirm(&changes).await;
                    confirmed.map_err(|it| {
                        format!("Error! The changes are not verified, and not rolled back: {it}")
                    })?;
                    terminal.line("Success! The instances are well");
                    return Ok(());
                };
                cause
            }
        };
        terminal.note(format!("Error! {cause}"));
        let mut inverse: Vec<_> =
            changes.into_iter().take(writer.written).map(Change::inverse).collect();
        let mut writer = Writer::new(&client.api, folder, true);
        Err(match (writer.write(&mut inverse).await, writer.written) {
            (Ok(()), 0) => Failure::new("This run has changed nothing, so nothing is rolled back"),
            (Ok(()), _) => Failure { code: 2, ..Failure::new("The changes are rolled back") },
            (Err(WriteError::Unknown(why)), _) => {
                format!("The rollback is NOT confirmed, so the changes may still be there: {why}")
                    .into()
            }
            (Err(error), 0) => format!("The changes are NOT rolled back: {error}").into(),
            (Err(error), count) => {
                format!("Only {count} of {} changes are rolled back: {error}", inverse.len()).into()
            }
        })
    }
}

fn refused(errors: &[String]) -> Failure {
    Failure::new(
        first(errors).map(|it| format!("Error! {it}\n")).collect::<String>() + "Nothing is written",
    )
}

fn first(notes: &[String]) -> impl Iterator<Item = String> {
    let more = (NOTES_MAX < notes.len()).then(|| format!("and {} more", notes.len() - NOTES_MAX));
    notes.iter().take(NOTES_MAX).map(|it| one_line(it)).chain(more)
}
