//! What the fuzz targets share, and the tests that replay their corpus.
//!
//! Under `cargo fuzz`, each file in `fuzz_targets` is a program for libFuzzer. The tests of this library include the
//! same files as modules, so they need neither libFuzzer nor a program for each target.

mod api;
#[cfg(test)]
mod targets;

use std::fs;
use std::path::PathBuf;

pub use api::Api;

#[cfg(test)]
extern crate self as tribune_fuzz;

/// Defines a target. Without libFuzzer, its program replays the files that its arguments name.
#[macro_export]
macro_rules! fuzz_target {
    (|$input:ident: $kind:ty| $body:block) => {
        fn try_input(bytes: &[u8]) {
            let bytes = arbitrary::Unstructured::new(bytes);
            if let Ok($input) = <$kind as arbitrary::Arbitrary>::arbitrary_take_rest(bytes) $body
        }

        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(|bytes: &[u8]| { try_input(bytes) });

        #[cfg(not(any(fuzzing, test)))]
        fn main() {
            $crate::replay(std::env::args_os().skip(1).map(Into::into), try_input);
        }

        #[test]
        fn the_corpus_is_replayed() {
            let name = module_path!().rsplit("::").next().unwrap();
            $crate::replay($crate::corpus(name), try_input);
        }
    };
}

/// Gives each file to `target`.
pub fn replay(files: impl IntoIterator<Item = PathBuf>, target: fn(&[u8])) {
    for file in files {
        eprintln!("{}", file.display());
        target(&fs::read(file).expect("the input can be read"));
    }
}

/// The inputs of a target that the repository has. Those that libFuzzer adds have a hash of 40 digits as their name.
pub fn corpus(target: &str) -> Vec<PathBuf> {
    let folder = tribune_golden::root().join("fuzz/corpus").join(target);
    let files = fs::read_dir(folder).into_iter().flatten().map(Result::unwrap);
    let files: Vec<_> = files.filter(|it| it.file_name().len() != 40).map(|it| it.path()).collect();
    assert!(!files.is_empty(), "corpus/{target} has no input");
    files
}

/// A position, the number of bytes to remove there, and the bytes to insert.
pub type Edit<'a> = (u16, u8, &'a [u8]);

/// Applies the edits in their order.
pub fn edit(mut bytes: Vec<u8>, edits: &[Edit<'_>]) -> Vec<u8> {
    for &(at, removed, inserted) in edits {
        let at = usize::from(at) % (bytes.len() + 1);
        bytes.splice(at..bytes.len().min(at + usize::from(removed)), inserted.iter().copied());
    }
    bytes
}

/// The first lines of `text`. The last one has all the rest, and missing ones are empty.
pub fn lines<const N: usize>(text: &str) -> [&str; N] {
    let mut lines = text.splitn(N, '\n');
    [(); N].map(|()| lines.next().unwrap_or_default())
}

/// `text` as a part of a URL or of a form.
pub fn escaped(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}
