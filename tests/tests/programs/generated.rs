//! Generates templates from `tests/template-grammar.txt`, and compares our results with those of consul-template.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::{env, fs};

use regex::Regex;
use serde_json::json;
use tribune_base::rng::Rng;
use tribune_tests::agent::{eventually, root};
use tribune_tests::delivery::Workplace;

use crate::site::Site;
use crate::{sandbox, templates};

/// `SEED` selects other templates.
#[test]
#[ignore = "needs Nomad: use tests/run-programs"]
fn templates_give_the_same_bytes_or_fail_in_both() {
    sandbox::run("generated::templates_give_the_same_bytes_or_fail_in_both", |site| {
        let _nomad = templates::start(site);
        let (place, mut jobs) = (Workplace::new(site.client.http), 0..);
        let (mut equal, mut differences) = (0, Vec::new());
        for batch in generate(env::var("SEED").map_or(1, |it| it.parse().unwrap())).chunks(250) {
            let own = results(batch, |text| own(site, &place, text));
            let wanted = results(batch, |text| original(site, jobs.next().unwrap(), text));
            for (template, results) in batch.iter().zip(own.into_iter().zip(wanted)) {
                match results {
                    (Ok(own), Ok(wanted)) if own == wanted => equal += 1,
                    (Err(_), Err(_)) => {}
                    (own, wanted) => {
                        let [own, wanted] =
                            [own, wanted].map(|it| it.unwrap_or_else(|error| error));
                        differences.push(format!("{template}\n  gives {own}\n  not   {wanted}"));
                    }
                }
            }
        }
        assert!(
            differences.is_empty(),
            "{} differ:\n{}",
            differences.len(),
            differences.join("\n")
        );
        assert!(COUNT * 9 / 10 < equal, "only {equal} templates have an output");
    });
}

const COUNT: usize = 2_500;

fn generate(seed: u64) -> Vec<String> {
    let grammar = fs::read_to_string(root().join("tests/template-grammar.txt")).unwrap();
    let lines = grammar.lines().filter_map(|it| it.split_once(" → "));
    let rules: Vec<_> =
        lines.flat_map(|(name, all)| all.split(" ¦ ").map(move |it| (name, it))).collect();
    let (mut rng, mut templates) = (Rng::new(seed), Vec::new());
    while templates.len() < COUNT {
        let mut text = "‹template›".to_owned();
        while text.len() < 600
            && let Some((before, rest)) = text.split_once('‹')
        {
            let (name, after) = rest.split_once('›').unwrap();
            let choices = Vec::from_iter(rules.iter().filter(|it| it.0 == name));
            let choice = choices[rng.below(choices.len() as u64) as usize].1;
            text = [before, choice.trim_matches('∅'), after].concat();
        }
        if !text.contains('‹') && !templates.contains(&text) {
            templates.push(text);
        }
    }
    templates
}

/// Renders the templates as the lines of one file, and again without each line that an error names.
fn results(
    templates: &[String],
    mut render: impl FnMut(&str) -> Result<Vec<u8>, String>,
) -> Vec<Result<String, String>> {
    let position = Regex::new(r"(?:line |template: :)(\d+):[^\n]{0,160}").unwrap();
    let mut errors: Vec<Option<String>> = vec![None; templates.len()];
    loop {
        let lines =
            templates.iter().zip(&errors).map(|it| if it.1.is_none() { it.0.as_str() } else { "" });
        match render(&String::from_iter(
            lines.flat_map(|it| ["{{ if 1 }}", it, "{{ end }}(next)\n"]),
        )) {
            Ok(bytes) => {
                let text = bytes.escape_ascii().to_string();
                let outputs = Vec::from_iter(text.split_terminator(r"(next)\n").map(str::to_owned));
                assert_eq!(outputs.len(), templates.len());
                return errors
                    .into_iter()
                    .zip(outputs)
                    .map(|it| it.0.map_or(Ok(it.1), Err))
                    .collect();
            }
            Err(error) => {
                let found = position.captures(&error).expect(&error);
                let earlier =
                    errors[found[1].parse::<usize>().unwrap() - 1].replace(found[0].into());
                assert_eq!(earlier, None, "{error}");
            }
        }
    }
}

fn own(site: &Site, place: &Workplace, text: &str) -> Result<Vec<u8>, String> {
    let out = site.dir.join("own");
    place.write("in", text);
    let (code, log) =
        place.run("template -once -timeout=1m", &[&format!("-template=in:{}", out.display())]);
    if code == Some(0) { Ok(fs::read(out).unwrap()) } else { Err(log) }
}

fn original(site: &Site, number: u32, text: &str) -> Result<Vec<u8>, String> {
    let name = format!("job-{number}");
    let out = site.dir.join(&name);
    let task = json!({
        "Name": "link",
        "Driver": "raw_exec",
        "Config": { "command": "/bin/ln", "args": ["local/out", out] },
        "LogConfig": { "Disabled": true },
        "Resources": { "CPU": 1, "MemoryMB": 10 },
        "Templates": [{ "EmbeddedTmpl": text, "DestPath": "local/out" }],
    });
    let never = json!({ "Attempts": 0 });
    let group = json!({ "Name": "all", "Tasks": [task], "RestartPolicy": never, "ReschedulePolicy": never });
    nomad(
        "PUT /v1/jobs",
        &json!({ "Job": { "ID": name, "Type": "batch", "TaskGroups": [group] } }).to_string(),
    );
    let state = || nomad(&format!("GET /v1/job/{name}/allocations"), "");
    eventually("the template is rendered or refused", || {
        out.exists() || state().contains("Template failed")
    });
    fs::read(out).map_err(|_| state())
}

fn nomad(request: &str, body: &str) -> String {
    let (mut stream, mut bytes) = (TcpStream::connect("127.0.0.1:4646").unwrap(), Vec::new());
    write!(stream, "{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    stream.read_to_end(&mut bytes).unwrap();
    let response = String::from_utf8_lossy(&bytes).into_owned();
    assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    response
}
