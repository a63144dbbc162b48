//! Configuration files. Parsing any text as HCL or JSON gives a value or an error.
#![cfg_attr(fuzzing, no_main)]

use tribune_base::hcl::{Format, parse};
use tribune_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = parse(text, Format::Hcl);
    let _ = parse(text, Format::Json);
});
