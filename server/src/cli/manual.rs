//! `tribune manual`

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Arg, Args, Command};

use super::help::{examples, synopsis};
use super::shim::is_switch;
use super::terminal::{Failure, Terminal};
use super::{flags, full_name, plain, root};

/// Write a manual page for each command to a directory
#[derive(Args, Debug)]
pub(crate) struct Manual {
    /// The date to print on the pages, such as 2026-01-02.
    #[arg(long, value_name = "string")]
    date: Option<String>,
    #[arg(value_name = "DIRECTORY")]
    args: Vec<PathBuf>,
}

impl Manual {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let [dir] = &self.args[..] else { return Err(Failure::usage()) };
        let written = fs::create_dir_all(dir).and_then(|()| self.write(dir, &root(), &[]));
        written.map_err(|error| format!("Cannot write to {}: {error}", dir.display()))?;
        terminal.line(format!("Wrote the manual pages to {}", dir.display()));
        Ok(())
    }

    /// Writes the pages of a command and of all commands below it.
    fn write(&self, dir: &Path, command: &Command, path: &[String]) -> io::Result<()> {
        let text = page(command, path, self.date.as_deref().unwrap_or_default());
        fs::write(dir.join(title(path) + ".1"), text)?;
        command
            .get_subcommands()
            .try_for_each(|it| self.write(dir, it, &[path, &[it.get_name().to_owned()]].concat()))
    }
}

/// Returns the page of a command, in the language of man(7).
fn page(command: &Command, path: &[String], date: &str) -> String {
    let (name, version) = (escape(&title(path)), env!("CARGO_PKG_VERSION"));
    let mut lines = vec![
        format!(".TH {} 1 \"{date}\" \"Tribune {version}\"\n.nh\n.ad l", name.to_uppercase()),
        format!(".SH NAME\n{name} \\- {}", escape(&plain(command.get_about()))),
        format!(".SH SYNOPSIS\n{}", escape(&synopsis(command, path))),
    ];
    let mut section = |heading: &str, items: Vec<String>| {
        if !items.is_empty() {
            lines.push(format!(".SH {}\n{}", heading.to_uppercase(), items.join("\n")));
        }
    };
    section(
        "Description",
        Vec::from_iter(command.get_long_about().map(|it| escape(&plain(Some(it))))),
    );
    let link = |it: &Command| {
        format!(
            ".TP\n.BR {name}\\-{} (1)\n{}",
            escape(it.get_name()),
            escape(&plain(it.get_about()))
        )
    };
    section("Commands", command.get_subcommands().map(link).collect());
    let mut flags: Vec<_> = flags(command).collect();
    flags.sort_by_key(|it| it.1.get_help_heading());
    for group in flags.chunk_by(|a, b| a.1.get_help_heading() == b.1.get_help_heading()) {
        section(
            group[0].1.get_help_heading().unwrap_or("Options"),
            group.iter().map(|it| option(it.0, it.1)).collect(),
        );
    }
    section("Examples", examples(path).iter().map(|it| format!(".br\n{}", escape(it))).collect());
    section(
        "See also",
        Vec::from_iter(path.split_last().map(|it| format!(".BR {} (1)", escape(&title(it.1))))),
    );
    lines.join("\n") + "\n"
}

fn option(name: &str, flag: &Arg) -> String {
    let (mut value, mut help) = (String::new(), plain(flag.get_help()));
    if !is_switch(flag) {
        let choices = flag.get_possible_values();
        let mut names: Vec<_> = choices.iter().map(|it| it.get_name()).collect();
        if names.is_empty() {
            names.push(
                flag.get_value_names().and_then(<[_]>::first).map_or("value", |it| it.as_str()),
            );
        }
        value = format!("=\\fI{}\\fR", escape(&names.join("|")));
    }
    if let Some(default) =
        flag.get_default_values().first().filter(|it| !it.is_empty() && **it != "false")
    {
        help = format!("{help} [default: {}]", default.display());
    }
    format!(".TP\n\\fB\\-{}\\fR{value}\n{}", escape(name), escape(&help))
}

fn title(path: &[String]) -> String {
    full_name(path).replace(' ', "-")
}

/// Escapes one line of text, and sets the parts between backticks in bold.
fn escape(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
    let start = if text.starts_with('.') { "\\&" } else { "" };
    let fonts = std::iter::once(start).chain(["\\fB", "\\fR"].into_iter().cycle());
    fonts.zip(text.split('`')).flat_map(<[_; 2]>::from).collect()
}

#[test]
fn a_page_shows_flags_with_one_dash() {
    let path = ["kv", "get"].map(str::to_owned);
    let page = page(super::command_at(&root(), &path), &path, "");
    for line in [
        r"\fB\-recurse\fR",
        r"\fB\-http\-addr\fR=\fIaddress\fR",
        ".SH HTTP API OPTIONS",
        r".BR tribune\-kv (1)",
    ] {
        assert!(page.lines().any(|it| it == line), "{line} is missing in {page}");
    }
    assert_eq!(escape(r".a `-b` \n"), r"\&.a \fB\-b\fR \en");
}
