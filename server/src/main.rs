//! The `tribune` program.

use std::process::ExitCode;

/// One thread allocates a request and another one frees it, which is slow with the C library's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tribune_server::cli::run()
}
