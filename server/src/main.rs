//! The `tribune` program.

use std::process::ExitCode;

use mimalloc::{Arena, ReserveOptions, sys};
use tribune_io::memory::{self, Heap};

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
    let mut heap = Heap { len: None, trim: || mimalloc::collect(true) };
    if memory::of_process().is_some() {
        // The allocator would map memory in steps of 128 MiB, pages that stay almost empty, and large buffers twice.
        mimalloc::option_set(sys::mi_option_arena_eager_commit, 0);
        mimalloc::option_set(sys::mi_option_page_commit_on_demand, 1);
        mimalloc::option_set(sys::mi_option_remap_threshold, 0);
        // Reading the limits allocates, which must not add an arena beside the heap.
        let arena_kib = mimalloc::option_get(sys::mi_option_arena_reserve);
        mimalloc::option_set(sys::mi_option_arena_reserve, 0);
        heap.len = fix_heap();
        mimalloc::option_set(sys::mi_option_arena_reserve, arena_kib);
    }
    memory::set_heap(heap);
    tribune_server::cli::run()
}

/// Maps all memory that `ulimit -d` leaves for the heap, and forbids more. Returns the size of the heap.
///
/// That limit also counts freed memory. The allocator uses the freed room of small blocks for large ones, and the other
/// way round, only if it cannot map more.
fn fix_heap() -> Option<usize> {
    let (len, mapped) = memory::room_for_heap()?;
    // Arenas consist of such chunks, and the first one may exist before `main`.
    let [len, mapped] = [len, mapped].map(|it| it - it % (32 << 20));
    if mapped < len {
        let options = ReserveOptions { commit: true, ..ReserveOptions::default() };
        Arena::reserve_from_os(len - mapped, options)?;
    }
    let len = Some(len.max(mapped)).filter(|it| *it != 0)?;
    mimalloc::option_set(sys::mi_option_disallow_os_alloc, 1);
    Some(len)
}
