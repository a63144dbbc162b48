//! The `tribune` program.

use std::process::ExitCode;

// Cargo unifies features, so any package of the same build could enable planted bugs.
const _: () = assert!(!tribune_base::bug::PLANTABLE, "a server is never built with planted bugs");

/// One thread allocates a request and another one frees it, which is slow with the C library's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tribune_server::cli::run()
}
