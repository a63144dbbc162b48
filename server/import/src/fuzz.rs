//! The readers of all sources, for the fuzz target `import`.

use tokio::{io, runtime};

use super::{etcd, snapshot, zookeeper};

/// Reads `bytes` as a snapshot, as the state in one, as the answers of ZooKeeper, and as lines with those of etcd.
pub fn import(bytes: &[u8]) {
    _ = (snapshot::read(bytes), snapshot::read_state(bytes));
    let text = String::from_utf8_lossy(bytes);
    zookeeper::parse(&text);
    let mut pages = text.lines().map(|it| it.parse().map_err(|_| it.to_owned()));
    _ = etcd::read_pages("/", |_| pages.next().unwrap_or_else(|| Err(String::new())));
    let runtime = runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime needs only memory").block_on(async {
        if let Ok(session) = zookeeper::Session::open(io::join(bytes, io::sink()), None).await {
            _ = session.walk("/").await;
        }
    });
}
