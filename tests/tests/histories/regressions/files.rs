//! `kv apply` gets files of each format, with each kind of placeholder, and with or without one planted error.

use tribune_tests::delivery::Workplace;

use super::Workload;
use super::trial::Trial;

pub(super) fn workloads() -> Vec<Workload> {
    vec![Workload::new("files", run)]
}

/// How a format writes a file.
struct Format {
    extension: &'static str,
    /// A setting with the name `NAME` and the value `VALUE`.
    setting: &'static str,
    /// What comes before, between and after the settings.
    frame: [&'static str; 3],
}

fn run(trial: &Trial) {
    let (all, mut rng) = (trial.start(1), trial.rng("files"));
    let (place, mut count) = (Workplace::new(all.client().http), 0);
    for Format { extension, setting, frame: [start, separator, end] } in FORMATS {
        for (placeholder, values) in PLACEHOLDERS {
            let case = format!("{extension} with {placeholder}");
            let errors = ERRORS.map(Some).into_iter().chain([None; 2]);
            for (n, error) in errors.enumerate() {
                let mut values = vec!["10", "true", r#""text""#, values[n % 2]];
                values.extend(error);
                rng.shuffle(&mut values);
                let line =
                    |(n, it)| setting.replace("NAME", &format!("key{n}")).replace("VALUE", it);
                let lines = Vec::from_iter(values.into_iter().enumerate().map(line));
                let text = format!("{start}{}{end}", lines.join(separator));
                count += 1;
                place.write(&format!("{count}/app.{extension}"), &text);
                let arguments = ["kv", "apply", &format!("-prefix={count}/"), &count.to_string()];
                let mut command = all.client().command_of(&trial.binary, &arguments);
                let mut running = place.start(command.current_dir(&place.dir));
                let code = running.wait();
                trial.log(&format!("{case}, exit {code:?}:\n{text}{}", running.log()));
                let is_stored =
                    all.client().get(&format!("/v1/kv/{count}/app.{extension}")).status == 200;
                match error {
                    Some(_) => trial
                        .count(&format!("{case}: errors that pass"), is_stored || code == Some(0)),
                    None => trial.count(
                        &format!("{case}: valid files that are refused"),
                        !is_stored || code != Some(0),
                    ),
                }
            }
        }
    }
}

const FORMATS: [Format; 4] = [
    Format { extension: "json", setting: r#"  "NAME": VALUE"#, frame: ["{\n", ",\n", "\n}\n"] },
    Format { extension: "yaml", setting: "  NAME: VALUE", frame: ["db:\n", "\n", "\n"] },
    Format { extension: "toml", setting: "NAME = VALUE", frame: ["[db]\n", "\n", "\n"] },
    Format { extension: "hcl", setting: "  NAME = VALUE", frame: ["db {\n", "\n", "\n}\n"] },
];

/// Values that a program replaces before it reads the file.
const PLACEHOLDERS: [(&str, [&str; 2]); 4] = [
    ("no placeholder", ["1", r#""plain""#]),
    ("a placeholder in a text", [r#""db://${HOST}/shop""#, r#""{{ .Host }}""#]),
    ("a variable as a value", ["${SIZE}", "${POOL_SIZE}"]),
    ("a template as a value", ["{{ .Size }}", "<%= size %>"]),
];

/// Values that are wrong in each format.
const ERRORS: [&str; 4] = ["[1, 2", r#""a" "b""#, "[1, 2]]", r#""\q"#];
