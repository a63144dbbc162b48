//! The only source of entropy: the operating system's random numbers, for seeds, identities and
//! nonces.

use std::fs::File;
use std::io::{self, Read as _};
use std::sync::{Mutex, PoisonError};

use tribune_base::id::Uuid;
use tribune_base::rng::Rng;

/// Where the ids of new rows come from. Some of them are secrets, so they must not be predictable.
#[derive(Debug)]
pub enum Ids {
    /// The operating system's random numbers.
    System(File),
    /// A generator whose numbers can be repeated, for simulations.
    Seeded(Mutex<Rng>),
}

impl Ids {
    /// Returns the operating system's source.
    ///
    /// # Errors
    ///
    /// The source cannot be opened.
    pub fn system() -> io::Result<Self> {
        File::open(SOURCE).map(Self::System)
    }

    /// Returns a source whose ids follow from `seed`.
    pub fn seeded(seed: u64) -> Self {
        Self::Seeded(Mutex::new(Rng::stream(seed, "ids")))
    }

    /// Returns a new id.
    pub fn draw(&self) -> Uuid {
        Uuid::from_entropy(match self {
            Self::System(file) => read(file).expect("an open source of random numbers never ends"),
            Self::Seeded(rng) => {
                let mut rng = rng.lock().unwrap_or_else(PoisonError::into_inner);
                u128::from(rng.draw()) << 64 | u128::from(rng.draw())
            }
        })
    }
}

/// Returns 128 random bits that are cryptographically secure.
///
/// # Errors
///
/// The operating system's source cannot be read. Components that need an identity then cannot
/// start.
pub fn draw() -> io::Result<u128> {
    read(&File::open(SOURCE)?)
}

/// Returns random bytes for a key or another secret.
pub fn secret<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the library aborts if it has no entropy");
    bytes
}

fn read(mut file: &File) -> io::Result<u128> {
    let mut bits = [0; 16];
    file.read_exact(&mut bits)?;
    Ok(u128::from_be_bytes(bits))
}

const SOURCE: &str = "/dev/urandom";

#[test]
fn only_the_ids_of_simulations_can_be_repeated() {
    let [system, seeded] = [|| Ids::system().unwrap(), || Ids::seeded(1)].map(|source| {
        let (first, second) = (source(), source());
        let id = first.draw();
        assert_ne!(first.draw(), id);
        id == second.draw()
    });
    assert!(!system && seeded);
}

#[test]
fn two_draws_differ() {
    assert_ne!(draw().unwrap(), draw().unwrap());
}
