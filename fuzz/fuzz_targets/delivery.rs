//! A template, the settings of a delivery, or a last good copy. Any text gives a result or an error.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    tribune_delivery::fuzz::delivery(text);
});
