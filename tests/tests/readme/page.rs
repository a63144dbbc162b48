//! Finds the pages, and their code blocks and links.

use std::fs;

use tribune_tests::agent::root;
use tribune_tests::files::files_below;

use crate::example::Example;

pub(crate) struct Page {
    /// Relative to the root of the repository.
    pub(crate) path: String,
    text: String,
}

pub(crate) enum Block {
    Commands(String),
    /// Commands in a comment, which wait or assert.
    Hidden(String),
    /// Commands that start an agent, and continue during the next blocks.
    Background(String),
    Console(Vec<Example>),
    /// The reason why these commands cannot run in a test.
    Skipped(String),
    /// A file that the reader saves.
    File {
        path: String,
        text: String,
    },
    Configuration(String),
    Shown,
    /// A block for each of these machines, which the script `hosts` provides.
    On {
        hosts: Vec<String>,
        block: Box<Self>,
    },
    /// The path of the page that this one continues.
    After(String),
}

impl Page {
    pub(crate) fn all() -> Vec<Self> {
        let files =
            files_below(&root().join("docs"), "md").into_iter().chain([root().join("README.md")]);
        let pages = files.filter(|it| !it.ends_with("SUMMARY.md")).map(|file| Self {
            path: file.strip_prefix(root()).unwrap().display().to_string(),
            text: fs::read_to_string(&file).unwrap(),
        });
        pages.collect()
    }

    /// Panics at a block that might hide untested commands.
    pub(crate) fn blocks(&self) -> Vec<Block> {
        let unmarked = |code| panic!("{}: mark this as in docs/writing.md:\n{code}", self.path);
        let mut blocks = Vec::new();
        for (number, piece) in self.pieces().enumerate() {
            if number % 2 == 1 {
                blocks.push(Block::parse(piece).unwrap_or_else(|| unmarked(piece)));
                continue;
            }
            if let Some(at) = OTHER_BLOCKS.iter().find_map(|it| piece.find(it)) {
                unmarked(&piece[at..]);
            }
            for comment in piece.split("<!-- test").skip(1) {
                let hidden = comment.split_once("-->").map(|it| Block::parse_comment(it.0));
                blocks.push(hidden.unwrap_or_else(|| unmarked(comment)));
            }
        }
        blocks
    }

    /// Returns the targets of links and pictures.
    pub(crate) fn links(&self) -> impl Iterator<Item = &str> {
        let starts = self.pieces().step_by(2).flat_map(|it| it.split("](").skip(1));
        starts.filter_map(|it| it.split(')').next())
    }

    /// Returns prose and fenced blocks in turn.
    fn pieces(&self) -> impl Iterator<Item = &str> {
        self.text.split("\n```")
    }
}

impl Block {
    fn parse(block: &str) -> Option<Self> {
        let (mark, code) = block.split_once('\n')?;
        let (language, options) = mark.split_once(' ').unwrap_or((mark, ""));
        if let Some((hosts, options)) = split_hosts(options) {
            let block = Box::new(Self::parse(&format!("{language} {options}\n{code}"))?);
            return Some(Self::On { hosts, block });
        }
        let code = format!("{code}\n");
        if let Some(path) = options.strip_prefix("file=") {
            return Some(Self::File { path: path.to_owned(), text: code });
        }
        if let Some(reason) = options.strip_prefix("skip (").and_then(|it| it.strip_suffix(')')) {
            return (!reason.is_empty()).then(|| Self::Skipped(reason.to_owned()));
        }
        let is_command = |line: &str| {
            ["tribune ", "curl ", "cargo ", "$ "].iter().any(|it| line.starts_with(it))
        };
        match (language, options) {
            ("sh", "") => Some(Self::Commands(code)),
            ("sh", "background") => Some(Self::Background(code)),
            ("console", _) => Example::parse_all(options, &code).map(Self::Console),
            ("hcl", "") => Some(Self::Configuration(code)),
            ("text" | "json" | "yaml" | "ini" | "go" | "python", "") => {
                (!code.lines().any(is_command)).then_some(Self::Shown)
            }
            _ => None,
        }
    }

    fn parse_comment(text: &str) -> Self {
        if let Some(page) = text.strip_prefix(" after ") {
            return Self::After(format!("docs/{}", page.trim()));
        }
        match split_hosts(text.trim_start()) {
            Some((hosts, it)) => Self::On { hosts, block: Box::new(Self::Hidden(it.to_owned())) },
            None => Self::Hidden(text.to_owned()),
        }
    }

    /// The commands that a reader sees and a test runs.
    pub(crate) fn visible_commands(&self) -> Vec<&str> {
        match self {
            Self::Commands(it) | Self::Background(it) => vec![it],
            Self::Console(examples) => examples.iter().map(|it| it.command.as_str()).collect(),
            Self::On { block, .. } => block.visible_commands(),
            Self::After(_)
            | Self::Hidden(_)
            | Self::Skipped(_)
            | Self::File { .. }
            | Self::Configuration(_)
            | Self::Shown => Vec::new(),
        }
    }
}

/// Splits `on=HOST,HOST` from the beginning of a text.
fn split_hosts(text: &str) -> Option<(Vec<String>, &str)> {
    let text = text.strip_prefix("on=")?;
    let (hosts, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    Some((hosts.split(',').map(str::to_owned).collect(), rest))
}

/// The other ways to begin a code block in Markdown.
const OTHER_BLOCKS: [&str; 5] = ["\n\n    ", "\n\t", " ```", "~~~", "<pre>"];
