//! Cut links, as a program sees them through a kernel.
//!
//! In a partition of turmoil, a connection is refused at once, and its lost data is never sent again. A kernel waits,
//! and repeats the data at growing intervals. That decides how long an outage lasts, so these links replace it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Sleep, sleep};
use tribune_base::time::Duration;

/// A sender and a receiver.
type Link = (IpAddr, IpAddr);

/// The links between all hosts. Clones share them. At first, none is cut.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    cut: BTreeSet<Link>,
    /// The hosts on which no program listens.
    refusing: BTreeSet<IpAddr>,
    /// One way, for either direction of the link.
    latencies: BTreeMap<Link, Duration>,
}

/// Holds back what arrives on a connection while its link is cut, until the sender would repeat it.
#[derive(Debug)]
pub(super) struct Retransmission {
    links: Links,
    link: Link,
    lost: Option<LostSegment>,
}

#[derive(Debug)]
struct LostSegment {
    /// The first byte, or the end of the stream. The rest waits behind it.
    first: io::Result<Option<u8>>,
    pause: Duration,
    next_attempt: Pin<Box<Sleep>>,
}

impl Links {
    pub(crate) fn set(
        &self,
        cut: BTreeSet<Link>,
        refusing: BTreeSet<IpAddr>,
        latencies: BTreeMap<Link, Duration>,
    ) {
        *self.lock() = State { cut, refusing, latencies };
    }

    pub(super) fn passes(&self, link: Link) -> bool {
        !self.lock().cut.contains(&link)
    }

    /// Waits until a handshake gets through, except for the one latency that turmoil adds.
    pub(super) async fn dial(&self, from: IpAddr, to: IpAddr) -> io::Result<()> {
        let mut pause = HANDSHAKE_PAUSE;
        while !(self.passes((from, to)) && self.passes((to, from))) {
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        let latency = self.latency((from, to));
        if !latency.is_zero() {
            sleep(latency).await;
        }
        if self.lock().refusing.contains(&to) {
            sleep(latency.max(Duration::from_millis(1))).await;
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(())
    }

    pub(super) fn receive_on(&self, link: Link) -> Retransmission {
        Retransmission { links: self.clone(), link, lost: None }
    }

    fn latency(&self, (from, to): Link) -> Duration {
        let latencies = &self.lock().latencies;
        latencies
            .get(&(from, to))
            .or_else(|| latencies.get(&(to, from)))
            .copied()
            .unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a simulation has one thread")
    }
}

impl Retransmission {
    pub(super) fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buf.remaining() == 0 || self.lost.is_none() && self.links.passes(self.link) {
            return stream.poll_read(context, buf);
        }
        let mut lost = match self.lost.take() {
            Some(lost) => lost,
            None => {
                let mut byte = [0];
                let mut first = ReadBuf::new(&mut byte);
                let result = ready!(stream.poll_read(context, &mut first));
                let pause = DATA_PAUSE + 2 * self.links.latency(self.link);
                let first = result.map(|()| first.filled().first().copied());
                LostSegment { first, pause, next_attempt: Box::pin(sleep(pause)) }
            }
        };
        while lost.next_attempt.as_mut().poll(context).is_ready() {
            if self.links.passes(self.link) {
                return Poll::Ready(lost.first.map(|it| buf.put_slice(it.as_slice())));
            }
            lost.pause = (lost.pause * 2).min(PAUSE_MAX);
            lost.next_attempt.set(sleep(lost.pause));
        }
        self.lost = Some(lost);
        Poll::Pending
    }
}

/// The first pauses of Linux before it repeats a handshake or data, and its longest one.
const HANDSHAKE_PAUSE: Duration = Duration::from_secs(1);
const DATA_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(120);

#[tokio::test(start_paused = true)]
async fn data_and_handshakes_arrive_with_the_first_attempt_after_a_cut() {
    use tokio::time::Instant;

    let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
    let (links, start) = (Links::default(), Instant::now());
    links.set([(one, other)].into(), BTreeSet::new(), BTreeMap::new());
    let read = async {
        let (mut receiver, mut stream, mut bytes) =
            (links.receive_on((one, other)), &b"abc"[..], [0; 3]);
        let mut buf = ReadBuf::new(&mut bytes);
        while buf.remaining() != 0 {
            std::future::poll_fn(|it| receiver.poll_read(Pin::new(&mut stream), it, &mut buf))
                .await
                .unwrap();
        }
        (bytes, start.elapsed())
    };
    let dial =
        async { (links.dial(other, one).await.map_err(|it| it.kind()), start.elapsed().as_secs()) };
    let heal = async {
        sleep(Duration::from_secs(4)).await;
        links.set(BTreeSet::new(), [one].into(), BTreeMap::new());
    };
    let (read, dial, ()) = tokio::join!(read, dial, heal);
    assert_eq!(read, (*b"abc", Duration::from_millis(6_200)));
    assert_eq!(dial, (Err(io::ErrorKind::ConnectionRefused), 7));
}
