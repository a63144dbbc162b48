//! Configuration files. Parsing any text in any format gives a value or an error.
#![cfg_attr(fuzzing, no_main)]

use tribune_api::syntax;
use tribune_base::hcl::{Format, parse};
use tribune_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = parse(text, Format::Hcl);
    let _ = parse(text, Format::Json);
    for name in ["a.json", "a.yml", "a.toml", "a.properties", ".env", "a/data"] {
        let _ = syntax::check(name, text.as_bytes(), None);
        let _ = syntax::expand(name, text.as_bytes(), syntax::ListFormat::Json);
        let _ = syntax::expand(name, text.as_bytes(), syntax::ListFormat::Indexed);
    }
});
