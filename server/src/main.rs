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
    if tribune_io::memory::of_process().is_some() {
        // The allocator would map memory in steps of 128 MiB, pages that stay almost empty, and large buffers twice.
        mimalloc::option_set(mimalloc::sys::mi_option_arena_eager_commit, 0);
        mimalloc::option_set(mimalloc::sys::mi_option_page_commit_on_demand, 1);
        mimalloc::option_set(mimalloc::sys::mi_option_remap_threshold, 0);
    }
    tribune_server::cli::run()
}
