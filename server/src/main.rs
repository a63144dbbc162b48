//! The `tribune` program.

use std::process::ExitCode;

// Cargo unifies features, so any package of the same build could enable planted bugs. The tests share their build
// with this program, which never switches a bug on.
const _: () = assert!(
    cfg!(debug_assertions) || !tribune_base::bug::PLANTABLE,
    "a release is never built with planted bugs"
);

/// One thread allocates a request and another one frees it, which is slow with the C library's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tribune_server::cli::run()
}
