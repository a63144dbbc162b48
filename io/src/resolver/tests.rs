use std::sync::Condvar;

use tokio::time::{sleep, timeout};

use super::*;

/// A C library whose lookups of names with `silent` last until [`Self::fail_all`].
#[derive(Default)]
struct Library {
    asked: Mutex<Vec<String>>,
    has_failed: Mutex<bool>,
    changed: Condvar,
}

impl Library {
    /// Unknown names get 4 threads, and those of one domain 3.
    fn start() -> (Arc<Self>, Arc<Resolver>) {
        let library = Arc::new(Self::default());
        let own = Arc::clone(&library);
        (library, Arc::new(Resolver::new(move |it| own.ask(it), 8, 256 << 10)))
    }

    fn ask(&self, host: &str) -> Answer {
        lock(&self.asked).push(host.to_owned());
        let is_lost = host == "lost.example" && self.count(host) == 1;
        if host.contains("silent") || is_lost {
            drop(self.changed.wait_while(lock(&self.has_failed), |it| !*it));
            return Err("timed out".to_owned());
        }
        Ok(vec![([192, 0, 2, 1], 0).into()])
    }

    fn count(&self, part: &str) -> usize {
        lock(&self.asked).iter().filter(|it| it.contains(part)).count()
    }

    async fn wait_for(&self, part: &str, count: usize) {
        while self.count(part) < count {
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn fail_all(&self) {
        *lock(&self.has_failed) = true;
        self.changed.notify_all();
    }
}

/// Begins a lookup, and gives up at once.
async fn abandon(resolver: &Arc<Resolver>, host: &str) {
    timeout(Duration::ZERO, resolver.resolve(host)).await.unwrap_err();
}

async fn resolves(resolver: &Arc<Resolver>, host: &str) -> bool {
    timeout(Duration::from_secs(30), resolver.resolve(host)).await.is_ok_and(|it| it.is_ok())
}

#[tokio::test]
async fn silent_names_hold_up_neither_other_domains_nor_known_names_nor_localhost() {
    let (library, resolver) = Library::start();
    assert!(resolves(&resolver, "known.example").await);
    for number in 0..20 {
        abandon(&resolver, &format!("silent{number}.example")).await;
    }
    assert!(resolves(&resolver, "new.other.example").await);
    for number in 0..20 {
        abandon(&resolver, &format!("silent.{number}.example")).await;
    }
    assert!(resolves(&resolver, "known.example").await && resolves(&resolver, "localhost").await);
    assert_eq!(library.count("known"), 2, "no answer is cached");

    library.fail_all();
    assert!(resolves(&resolver, "last.example").await);
    assert!(library.count("silent") <= 4, "a lookup without callers does not begin");
}

#[tokio::test]
async fn a_slow_lookup_gets_one_more_beside_it_and_its_failure_does_not_count() {
    let (library, resolver) = Library::start();
    for host in ["silent.example", "lost.example"] {
        abandon(&resolver, host).await;
        library.wait_for(host, 1).await;
    }
    sleep(SLOW).await;
    assert!(resolves(&resolver, "lost.example").await);
    for _ in 0..20 {
        abandon(&resolver, "silent.example").await;
    }
    let lookups = |host: &str| {
        lock(&resolver.names)[host].lookups.iter().filter(|it| 0 < it.strong_count()).count()
    };
    assert_eq!(lookups("silent.example"), 2);

    sleep(SLOW).await;
    library.fail_all();
    while 0 < lookups("silent.example") + lookups("lost.example") {
        sleep(Duration::from_millis(1)).await;
    }
    let history = ["silent.example", "lost.example"].map(|it| lock(&resolver.names)[it].history);
    assert_eq!(history, [History::Silent, History::Answered]);
}

#[tokio::test]
async fn an_address_has_its_port() {
    for address in ["127.0.0.1:7", "[::1]:7", "localhost:7"] {
        let found = resolve(address).await.unwrap();
        assert!(found.iter().all(|it| it.ip().is_loopback() && it.port() == 7), "{found:?}");
        assert!(!found.is_empty());
    }
    for address in ["localhost", "localhost:x"] {
        assert_eq!(resolve(address).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
