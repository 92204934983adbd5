//! The client's only source of randomness, seeded so that simulations are repeatable.

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// A random number generator shared by everything that one client creates.
#[derive(Debug)]
pub(crate) struct Random(Mutex<StdRng>);

impl Random {
    /// Seeds the generator from `seed`, or from the operating system.
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed.unwrap_or_else(rand::random))))
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.0.lock().next_u64() % bound }
    }

    /// Returns a random 16-byte id.
    pub(crate) fn bytes(&self) -> [u8; 16] {
        let mut rng = self.0.lock();
        (u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())).to_be_bytes()
    }

    /// Returns an id for one logical change, to be reused by all its attempts.
    pub(crate) fn request_id(&self) -> String {
        let mut rng = self.0.lock();
        format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64())
    }
}
