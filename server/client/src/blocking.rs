//! Runs futures for commands that are not asynchronous.

use std::pin::{Pin, pin};

use tokio::runtime::Runtime;

/// Like [`Runtime::block_on`], which is compiled again for each future, with three copies of that future's code.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let mut output = None;
    run(runtime, pin!(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

#[inline(never)]
fn run(runtime: &Runtime, future: Pin<&mut dyn Future<Output = ()>>) {
    runtime.block_on(future);
}
