//! `tribune kv apply`

mod plan;
mod source;

use std::path::PathBuf;

use clap::Args;
use tribune_client::ApiClient;
use tribune_client::blocking::block_on;
use tribune_client::text::one_line;
use tribune_delivery::deployment::{Folder, Verdict};

use super::change::Change;
use super::transaction::{WriteError, Writer};
use super::values::Values;
use super::verify::{self, Watch};
use super::{Pair, folder, list};
use crate::cli::client::Client;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};
use plan::{Plan, Rules};
use source::{Source, SourceOptions};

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
    /// Show the keys that change, without their values, also in a terminal.
    #[arg(long, conflicts_with = "show_values")]
    quiet: bool,
    #[command(flatten)]
    values: Values,
    #[command(flatten)]
    source: SourceOptions,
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
        let source = self.source.read(root, &folder).map_err(|it| refused(&it))?;
        if source.keys.is_empty() {
            return Err(refused(&[format!(
                "{} is empty, or all its files are skipped",
                root.display()
            )]));
        }
        let mut client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        // An old answer could hide a difference.
        client.api.shared.retain(|it| it.0 != "stale");
        let (stored, hides_some) = list(&client, &folder)?;
        let mut plan = self.rules.plan(&source, stored, &folder);
        // Without a token, that is only possible, and a prune deletes no hidden key.
        if hides_some && self.rules.prune && client.api.token().is_some() {
            plan.errors
                .push(format!("-prune needs all keys of {folder}, but the token hides some"));
        }
        for warning in first(&plan.warnings).chain(first(&source.warnings)) {
            terminal.note(format!("Warning: {warning}"));
        }
        if !plan.errors.is_empty() {
            return Err(refused(&plan.errors));
        }
        self.show(&plan, terminal);
        if self.dry_run {
            return if plan.changes.is_empty() { Ok(()) } else { Err(Failure::silent(2)) };
        }
        block_on(&client.runtime, self.deploy(&client.api, &source, &folder, plan, terminal))
    }

    fn show(&self, plan: &Plan, terminal: &mut Terminal<'_>) {
        let Plan { changes, spared, .. } = plan;
        for it in changes {
            if self.quiet { terminal.line(it.brief()) } else { self.values.print(it, terminal) }
        }
        let count =
            |name| format!("{} to {name}", changes.iter().filter(|it| it.verb() == name).count());
        let mut summary = if changes.is_empty() {
            "No changes".to_owned()
        } else {
            ["create", "change", "delete"].map(count).join(", ")
        };
        if *spared != 0 {
            summary += &format!(", {spared} spared");
        }
        terminal.line(summary);
    }

    /// Writes the changes, and does what the verdict asks for.
    async fn deploy(
        &self,
        api: &ApiClient,
        source: &Source,
        folder: &str,
        plan: Plan,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let Plan { mut changes, mut unchanged, mut adoptions, .. } = plan;
        let replaced = changes.iter().filter_map(|it| Some(it.old.as_ref()?.index));
        let written_at = unchanged.values().copied().chain(replaced).max().unwrap_or_default();
        let mut writer = Writer::new(api, folder, true);
        if let Err(error) = writer.write(&mut adoptions).await {
            terminal.note(format!(
                "Warning: feature flags that equal their files still count as edited: {error}"
            ));
        }
        for Change { key, new, .. } in &adoptions[..writer.written] {
            unchanged.extend(new.as_ref().map(|it| (key.clone(), it.index)));
        }
        if changes.is_empty() && self.verification.is_off() {
            return Ok(());
        }
        let all_keys = source.keys.keys().map(|it| format!("{folder}{it}")).collect();
        let watch =
            Watch::begin(&self.verification, api, folder, all_keys, &changes, written_at, terminal);
        let mut watch = watch.await.map_err(|it| refused(&[it]))?;

        let mut writer = Writer::new(api, folder, self.in_parts);
        writer.unchanged.clone_from(&unchanged);
        match (writer.write(&mut changes).await, writer.written) {
            (Ok(()), 0) => {}
            (Ok(()), _) => terminal.line("The changes are written"),
            (Err(WriteError::TooLarge(why)), _) => {
                return Err(refused(&[format!(
                    "the changes exceed one transaction, and -in-parts allows several: {why}"
                )]));
            }
            (Err(error @ WriteError::Unknown(_)), _) => {
                return Err(format!("Error! Run the command again, because {error}").into());
            }
            (Err(error), 0) => return Err(refused(&[error.to_string()])),
            (Err(error), written) => {
                terminal.note(format!("Error! {error}"));
                changes.truncate(written);
                return Err(roll_back(Writer::new(api, folder, true), changes).await);
            }
        }

        let mut indexes = unchanged.clone();
        indexes
            .extend(changes.iter().filter_map(|it| Some((it.key.clone(), it.new.as_ref()?.index))));
        let compare = |stored| self.compare(source, stored, folder);
        match watch.run(folder, indexes, compare, terminal).await {
            Verdict::Passed { .. } if self.verification.is_off() => Ok(()),
            Verdict::Passed { unhealthy } => {
                let exception =
                    format!(", except {unhealthy} that fail their checks and do not count");
                let exception = if unhealthy == 0 { "" } else { &exception };
                let unverified = watch.unverified();
                terminal.line(format!("Success! The instances are healthy{exception}{unverified}"));
                Ok(())
            }
            Verdict::Unverified(cause) if changes.is_empty() => Err(format!(
                "Error! {cause}\nThis run has changed nothing, so nothing is rolled back"
            )
            .into()),
            Verdict::Unverified(cause) => {
                Err(format!("Error! The changes are not verified, and not rolled back: {cause}")
                    .into())
            }
            Verdict::RollBack(cause) => {
                terminal.note(format!("Error! {cause}"));
                let mut writer = Writer::new(api, folder, true);
                writer.unchanged = unchanged;
                Err(roll_back(writer, changes).await)
            }
        }
    }

    fn compare(&self, source: &Source, stored: Vec<Pair>, folder: &str) -> Folder {
        let indexes = stored.iter().map(|it| (it.key.clone(), it.modify_index)).collect();
        Folder { indexes, surplus: self.rules.surplus(source, stored, folder) }
    }
}

/// Restores the keys as they were before these changes.
async fn roll_back(mut writer: Writer<'_>, changes: Vec<Change>) -> Failure {
    let mut inverse: Vec<_> = changes.into_iter().map(Change::inverse).collect();
    match (writer.write(&mut inverse).await, writer.written) {
        (Ok(()), _) => Failure { code: 2, ..Failure::new("The changes are rolled back") },
        (Err(WriteError::Unknown(why)), _) => {
            format!("The rollback is NOT confirmed, so the changes may still be there: {why}")
                .into()
        }
        (Err(error), 0) => format!("The changes are NOT rolled back: {error}").into(),
        (Err(error), count) => {
            format!("Only {count} of {} changes are rolled back: {error}", inverse.len()).into()
        }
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
