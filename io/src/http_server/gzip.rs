//! Compresses bodies while they are sent (RFC 1952).
//!
//! A body is compressed in blocks that do not refer to each other. So a response needs no compressor between two blocks,
//! and the clients of an equal answer get the same blocks from a cache.

use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;

use super::Body;
use crate::admission::{MemoryBudget, lock, wake_idle_worker};

/// The blocks that an agent has compressed last.
#[derive(Debug)]
pub(crate) struct Gzip {
    /// The oldest first.
    blocks: Mutex<VecDeque<Arc<Block>>>,
    budget: MemoryBudget,
}

#[derive(Debug)]
struct Block {
    crc: u32,
    plain: Vec<u8>,
    deflated: OnceLock<Bytes>,
}

/// How far one body has come.
#[derive(Default)]
struct Progress {
    /// The checksum and the length of the plain bytes.
    crc: Hasher,
    len: u32,
    /// How many further blocks are only stored, because the last compressed one has hardly shrunk.
    stored: u8,
}

impl Gzip {
    pub(crate) fn new(budget: MemoryBudget) -> Arc<Self> {
        Arc::new(Self { blocks: Mutex::default(), budget })
    }

    pub(crate) fn compress(self: &Arc<Self>, body: Body) -> Body {
        let this = Arc::clone(self);
        let rest = async { Ok(this.next_block(body, Progress::default())) };
        Body { first: HEADER.into(), rest: Some(Box::pin(rest)) }
    }

    fn next_block(self: Arc<Self>, mut body: Body, mut progress: Progress) -> Body {
        let (plain, mut hasher) = (body.take(BLOCK_LEN), Hasher::new());
        hasher.update(&plain);
        progress.crc.combine(&hasher);
        progress.len = progress.len.wrapping_add(plain.len() as u32);
        let mut first = if plain.is_empty() || progress.stored != 0 {
            progress.stored = progress.stored.saturating_sub(1);
            store(&plain)
        } else {
            let deflated = self.deflated(&plain, hasher.finalize());
            let is_futile = plain.len() / 3 * 2 < deflated.len() && SAMPLE_LEN_MIN <= plain.len();
            progress.stored = if is_futile { STORED_BLOCKS } else { 0 };
            deflated
        };
        self.budget.hold(&mut first, None);
        let rest = async move {
            if !body.first.is_empty() {
                tokio::task::yield_now().await;
            } else if let Some(rest) = body.rest {
                body = rest.await?;
            } else {
                let [crc, len] = [progress.crc.finalize(), progress.len].map(u32::to_le_bytes);
                return Ok(Bytes::from([LAST_BLOCK, &crc, &len].concat()).into());
            }
            Ok(self.next_block(body, progress))
        };
        Body { first, rest: Some(Box::pin(rest)) }
    }

    fn deflated(&self, plain: &[u8], crc: u32) -> Bytes {
        let block = self.block(plain, crc);
        if block.plain == plain {
            block.deflated.get_or_init(|| deflate(plain)).clone()
        } else {
            deflate(plain)
        }
    }

    /// The block with this checksum, or else a new one.
    fn block(&self, plain: &[u8], crc: u32) -> Arc<Block> {
        let mut blocks = lock(&self.blocks);
        if let Some(known) = blocks.iter().rfind(|it| it.crc == crc) {
            return Arc::clone(known);
        }
        let block = Arc::new(Block { crc, plain: plain.into(), deflated: OnceLock::new() });
        blocks.push_back(Arc::clone(&block));
        if CACHE_LEN_MAX.min(self.budget.max() / 16) < blocks.len() * BLOCK_LEN {
            blocks.pop_front();
        }
        block
    }
}

fn deflate(plain: &[u8]) -> Bytes {
    wake_idle_worker();
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    let deflated = encoder.write_all(plain).and_then(|()| encoder.flush_finish());
    Bytes::copy_from_slice(&deflated.expect("a vector takes all bytes"))
}

/// Blocks without compression (RFC 1951, section 3.2.4).
fn store(plain: &[u8]) -> Bytes {
    let mut blocks = Vec::with_capacity(plain.len() + 16);
    for part in plain.chunks(u16::MAX.into()) {
        let [low, high] = (part.len() as u16).to_le_bytes();
        blocks.extend([0, low, high, !low, !high]);
        blocks.extend_from_slice(part);
    }
    blocks.into()
}

/// Whether a value of `Accept-Encoding` lists `gzip` with a weight above zero.
pub(crate) fn accepts_gzip(codings: &str) -> bool {
    codings.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|it| matches!(it, '1'..='9'))
    })
}

/// Deflate, without a name, a time or an operating system.
const HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// An empty block that is marked as the last one.
const LAST_BLOCK: &[u8] = &[3, 0];

/// Compressing so many bytes takes about a millisecond.
const BLOCK_LEN: usize = 128 << 10;

/// Random values take the most time to compress, and gain the least. So they are only sampled.
const STORED_BLOCKS: u8 = 15;
const SAMPLE_LEN_MIN: usize = 16 << 10;

/// The plain bytes of all blocks in the cache.
const CACHE_LEN_MAX: usize = 8 << 20;

#[tokio::test]
async fn a_body_in_any_pieces_is_one_stream_and_its_clients_share_the_blocks() {
    use http_body_util::BodyExt as _;

    let gzip = Gzip::new(MemoryBudget::default());
    let text: String = (0..60_000).map(|it| format!("{it},")).collect();
    for cut in [0, 1, BLOCK_LEN, BLOCK_LEN + 1, text.len()] {
        let mut first = Bytes::from(text.clone());
        let second = first.split_off(cut);
        let body = Body { first, rest: Some(Box::pin(async { Ok(second.into()) })) };
        let sent = gzip.compress(body).collect().await.unwrap().to_bytes();
        assert!(std::io::read_to_string(flate2::read::GzDecoder::new(&*sent)).unwrap() == text);
        assert!(sent.len() < text.len() * 2 / 3);
    }
    let [first, equal, colliding] = [b"abc", b"abc", b"xyz"].map(|it| gzip.deflated(it, 7));
    assert_eq!((equal.as_ptr(), colliding), (first.as_ptr(), deflate(b"xyz")));
}

#[tokio::test]
async fn random_bytes_are_only_sampled_until_text_follows() {
    use http_body_util::BodyExt as _;

    let (gzip, mut rng) = (Gzip::new(MemoryBudget::default()), tribune_base::rng::Rng::new(1));
    let mut plain = Vec::from_iter((0..BLOCK_LEN).flat_map(|_| rng.draw().to_le_bytes()));
    plain.resize(20 * BLOCK_LEN, b'x');
    let sent = gzip.compress(Bytes::from(plain.clone()).into()).collect().await.unwrap().to_bytes();
    let mut decoded = Vec::new();
    std::io::copy(&mut flate2::read::GzDecoder::new(&*sent), &mut decoded).unwrap();
    assert!(decoded == plain);
    assert_eq!((lock(&gzip.blocks).len(), sent.len() / BLOCK_LEN), (2, 16));
}

#[test]
fn a_weight_of_zero_refuses_gzip() {
    let codings = ["gzip", "br, GZIP;q=0.5", "gzip; q=0.0, br", "identity", ""];
    assert_eq!(codings.map(accepts_gzip), [true, true, false, false, false]);
}
