//! Keeps connections served while one thread of the runtime computes.
//!
//! Only one idle worker of tokio polls the sockets. If a single task becomes ready, that worker runs it and wakes no
//! other. No socket is then polled until the task yields, however many processors are idle.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Makes another worker poll the sockets. Call this before a computation that can take milliseconds.
///
/// `block_in_place` would also do that, but with a further thread for each computation. Hundreds of them would leave
/// no processor time for heartbeats.
pub(crate) fn wake_idle_worker() {
    if let Ok(runtime) = Handle::try_current()
        && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
    {
        // A worker keeps its newest task for itself, and wakes another worker for the one before.
        runtime.spawn(async {});
        runtime.spawn(async {});
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_is_served_while_another_task_blocks_its_worker() {
    use std::time::Duration;

    let server = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let client = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    client.connect(server.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    tokio::spawn(async move {
        while let Ok((_, from)) = server.recv_from(&mut [0]).await {
            server.send_to(&[0], from).await.unwrap();
        }
    });
    let blocking = tokio::spawn(async move {
        for _ in 0..5 {
            // Both workers become idle. The one that polls the sockets also runs the timers.
            tokio::time::sleep(Duration::from_millis(10)).await;
            wake_idle_worker();
            client.send(&[0]).unwrap();
            client.recv(&mut [0]).expect("no worker polls the sockets");
        }
    });
    blocking.await.unwrap();
}
