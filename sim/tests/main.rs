//! The tests of the simulator. They are one program, because each program would be linked with all of the product.

mod accidents;
mod containers;
mod features;
mod federation;
mod fuzz;
mod meta;
mod plans;
mod pool;
mod swarm;
mod turmoil;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
