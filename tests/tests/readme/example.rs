//! A command of a `console` block, and the comparison of its output with the page.

use std::sync::LazyLock;

use regex::Regex;

#[derive(Clone, Default)]
pub(crate) struct Example {
    pub(crate) command: String,
    /// What the page shows below the command.
    pub(crate) output: String,
    pub(crate) status: u8,
    /// Whether the command is repeated until it has its output.
    pub(crate) retries: bool,
    is_unordered: bool,
    /// Further parts of the output that differ between runs.
    varies: Option<Regex>,
}

impl Example {
    /// Reads a block with the options after its mark. `None`: one of them is invalid.
    pub(crate) fn parse_all(options: &str, block: &str) -> Option<Vec<Self>> {
        let (mut blank, mut last_status) = (Self::default(), 0);
        for option in options.split_whitespace() {
            match option.split_once('=').unwrap_or((option, "")) {
                ("retry", "") => blank.retries = true,
                ("unordered", "") => blank.is_unordered = true,
                ("varies", pattern) => blank.varies = Some(Regex::new(pattern).ok()?),
                ("exit", status) => last_status = status.parse().ok()?,
                _ => return None,
            }
        }
        let mut examples: Vec<Self> = Vec::new();
        for line in block.split_inclusive('\n') {
            match (examples.last_mut(), line.strip_prefix("$ ")) {
                (Some(last), _) if is_unfinished(&last.command) => last.command += line,
                (_, Some(it)) => examples.push(Self { command: it.to_owned(), ..blank.clone() }),
                (last, None) => last?.output += line,
            }
        }
        examples.last_mut()?.status = last_status;
        Some(examples)
    }

    /// Whether a run has had the result that the page shows.
    pub(crate) fn accepts(&self, status: u8, output: &str) -> bool {
        let mut pattern = String::new();
        for line in self.comparable_lines(&self.output) {
            if line == "..." {
                pattern += "(.*\n)*";
            } else {
                pattern += &regex::escape(&line).replace(r"\.\.\.", ".*");
                pattern += "\n";
            }
        }
        let lines = self.comparable_lines(output);
        let text: String = lines.into_iter().map(|it| it + "\n").collect();
        status == self.status && Regex::new(&format!("^{pattern}$")).unwrap().is_match(&text)
    }

    /// The lines without what differs between runs, and without the spaces that align columns.
    fn comparable_lines(&self, output: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for line in output.trim_end().lines().filter(|it| !JOB_NOTICE.is_match(it)) {
            let mut line = line.split_whitespace().collect::<Vec<_>>().join(" ");
            for pattern in [&*IDS_AND_TIMES].into_iter().chain(&self.varies) {
                line = pattern.replace_all(&line, "${label}_").into_owned();
            }
            lines.push(line);
        }
        if self.is_unordered {
            lines.sort();
        }
        lines
    }
}

fn is_unfinished(command: &str) -> bool {
    command.ends_with("\\\n") || command.matches('\'').count() % 2 == 1
}

static IDS_AND_TIMES: LazyLock<Regex> = LazyLock::new(|| {
    let uuid = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";
    let hash = r"\b[0-9a-f]{12,}\b";
    let instance = r"[\w.-]+-[0-9a-f]{8}\b";
    let index = r#"(?<label>[Ii]ndex"?(: ?| )|-to=)\d+"#;
    let time = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| ?[+-]\d\d:?\d\d)?( UTC)?";
    let duration = r"\b(\d+m)?\d+(\.\d+)? ?(µs|ms|s|min)\b";
    Regex::new(&[uuid, hash, instance, index, time, duration].join("|")).unwrap()
});

/// Bash reports the end of a job during any later command.
static JOB_NOTICE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^\[\d+\][+-]? +[A-Z]|: line \d+: +\d+ [A-Z]").unwrap());

pub(crate) fn check_comparison() {
    let cases = [
        ("", "blue", "blue\r\n", true),
        ("", "blue", "blues", false),
        ("", "blue", "blue\nred", false),
        ("", "", "Error", false),
        ("", "a   b", "a b", true),
        ("", "ModifyIndex 7, 3 s ago", "ModifyIndex 12, 41 s ago", true),
        ("", "ModifyIndex 7", "CreateIndex 7", false),
        ("", "Port 80", "Port 81", false),
        ("", "a\n...\nd ...", "a\nb\nc\nd e", true),
        ("", "a\n...\nd", "a\nb", false),
        ("", "a\nb", "b\na", false),
        ("unordered", "a\nb", "b\na", true),
        ("unordered", "a\nb", "b\nb", false),
        (r"varies=\d+", "Port 80", "Port 81", true),
        ("exit=2", "a", "a", false),
    ];
    for (options, shown, output, is_accepted) in cases {
        let examples = Example::parse_all(options, &format!("$ a 'b\n  c' \\\n  d\n{shown}\n"));
        let [example] = &examples.unwrap()[..] else { panic!("{shown}") };
        assert_eq!(example.accepts(0, output), is_accepted, "{options} {shown:?} {output:?}");
    }
}
