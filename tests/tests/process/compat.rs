//! Compares Tribune's answers with those that Consul gave to the vectors in `tests/vectors`, and both with the
//! OpenAPI description. `docs/vectors.md` lists the permitted differences.

mod description;
mod normal;
mod recorder;
mod rule;
mod vector;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{env, fs, thread};

use tribune_tests::agent::root;

use self::description::Description;
pub(crate) use self::description::assert_described;
use self::recorder::Recording;
use self::vector::Vector;

#[test]
#[ignore = "needs dig: use .ci/run processes"]
fn answers_differ_from_those_of_consul_only_as_documented_and_match_the_description() {
    let mut files = vector::files();
    let recorded: Vec<_> = files.iter().flat_map(|it| vector::read(it)).collect();
    files.push(root().join("tests/vectors/tribune/tour.txt"));
    let recordings = record_all(&files);

    let (mut comparison, mut description) = (Comparison::new(), Description::fetch());
    for (request, answer) in recordings.iter().flat_map(|it| &it.exchanges) {
        description.check(request, answer);
    }
    for (consul, own) in recorded.iter().zip(recordings.iter().flat_map(|it| &it.vectors)) {
        let Some(expected) = &consul.answer else { continue };
        comparison.add(own, expected);
        if !comparison.is_listed(own) {
            description.check_vector(consul);
        }
    }
    let problems = [comparison.problems(), description.problems()].concat();
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

#[test]
#[ignore = "replaces the recorded answers with those of TRIBUNE_BINARY"]
fn record() {
    assert!(env::var_os("RECORD_VECTORS").is_some(), "see tests/vectors/README.md");
    let files = vector::files();
    for (path, recording) in files.iter().zip(record_all(&files)) {
        fs::write(path, vector::render(&recording.vectors)).unwrap();
    }
}

fn record_all(files: &[PathBuf]) -> Vec<Recording> {
    thread::scope(|scope| {
        let threads: Vec<_> = files.iter().map(|it| scope.spawn(|| recorder::record(it))).collect();
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    })
}

#[derive(Default)]
struct Comparison {
    page: String,
    /// The titles that the page lists, each with the heading of its section.
    listed: BTreeMap<String, String>,
    titles: BTreeSet<String>,
    /// The number of vectors for each row of the page's tables of results and rules.
    counts: BTreeMap<String, usize>,
    /// Tribune's answers where no rule explains the difference.
    different: Vec<Vector>,
    problems: Vec<String>,
}

impl Comparison {
    fn new() -> Self {
        let pages = [PAGE, "tests/vectors/README.md"];
        let page = pages.map(|it| fs::read_to_string(root().join(it)).unwrap()).concat();
        let mut listed = BTreeMap::new();
        for section in page.split("\n### ").skip(1) {
            let heading = section.lines().next().unwrap();
            for row in section.lines().filter_map(|it| it.strip_prefix("| \"")) {
                let (titles, reason) = row.split_once("\" | ").unwrap();
                assert!(reason.ends_with(". |"), "{titles} has no reason");
                listed.extend(titles.split("\", \"").map(|it| (it.to_owned(), heading.to_owned())));
            }
        }
        let counts = rule::ALL.iter().map(|it| (it.0.to_owned(), 0)).collect();
        Self { page, listed, counts, ..Self::default() }
    }

    fn add(&mut self, own: &Vector, expected: &str) {
        let title = &own.title;
        let answer = &rule::without_further_responses(expected, own.answer.as_ref().unwrap());
        assert!(self.titles.insert(title.clone()), "two vectors have the title {title:?}");
        let rules = rule::explain(expected, answer);
        let result = match (rules.as_deref(), self.listed.get(title)) {
            (Some([]), _) => "Identical",
            (Some([rule::ADDITIONS]), _) => "Identical except for additions",
            (Some(_), _) => "Different by other rules",
            (None, Some(heading)) => {
                self.different.push(Vector { answer: Some(answer.clone()), ..own.clone() });
                heading
            }
            (None, None) => {
                return self
                    .problems
                    .push(format!("{title}\nConsul: {expected}\nTribune: {answer}"));
            }
        };
        for row in ["All", result].into_iter().chain(rules.unwrap_or_default()) {
            *self.counts.entry(row.to_owned()).or_default() += 1;
        }
    }

    fn is_listed(&self, vector: &Vector) -> bool {
        self.listed.contains_key(&vector.title)
    }

    fn problems(mut self) -> Vec<String> {
        let stale =
            self.listed.keys().filter(|title| !self.different.iter().any(|it| it.title == **title));
        self.problems.extend(stale.map(|it| format!("{it:?} is listed, but does not differ")));
        let rows = self.counts.iter().map(|(name, count)| {
            format!(
                "| {name} | {count} | {:.1} % |",
                100.0 * *count as f64 / self.titles.len() as f64
            )
        });
        let additions =
            rule::ADDED_HEADERS.iter().chain(rule::ADDED_FIELDS).map(|it| format!("`{it}`"));
        let missing = rows.chain(additions).filter(|it| !self.page.contains(it));
        self.problems.extend(missing.map(|it| format!("{PAGE} lacks {it}")));
        // A listed vector must not get just any answer.
        let golden = root().join("tests/vectors/tribune/differences.txt");
        self.problems.extend(tribune_golden::difference(golden, &vector::render(&self.different)));
        self.problems
    }
}

const PAGE: &str = "docs/vectors.md";
