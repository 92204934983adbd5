//! Connection permits, limited in total and per IP address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Bounds;

/// The connection limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LimitReached {
    /// The limit of the listener.
    Listener,
    /// The limit per IP address.
    Address,
}

impl LimitReached {
    pub(super) fn why(self) -> &'static str {
        match self {
            LimitReached::Listener => "the listener has reached its connection limit; try again later",
            LimitReached::Address => "the connection limit for this IP address is reached",
        }
    }
}

/// The connection permits of one listener.
pub(super) struct Permits {
    bounds: Bounds,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    by_address: BTreeMap<IpAddr, usize>,
}

/// A permit for one connection, released on drop.
pub(crate) struct Permit {
    permits: Arc<Permits>,
    remote: Option<IpAddr>,
}

impl Permits {
    pub(super) fn new(bounds: Bounds) -> Arc<Self> {
        Arc::new(Self { bounds, taken: Mutex::default() })
    }

    pub(super) fn take(self: &Arc<Self>, remote: Option<IpAddr>) -> Result<Permit, LimitReached> {
        let mut taken = self.taken.lock();
        if taken.all >= self.bounds.connections_max {
            return Err(LimitReached::Listener);
        }
        if let Some(remote) = remote {
            let count = taken.by_address.entry(remote).or_default();
            if *count >= self.bounds.per_address_max {
                return Err(LimitReached::Address);
            }
            *count += 1;
        }
        taken.all += 1;
        Ok(Permit { permits: Arc::clone(self), remote })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.permits.taken.lock();
        taken.all -= 1;
        if let Some(remote) = self.remote
            && let Some(count) = taken.by_address.get_mut(&remote)
        {
            *count -= 1;
            if *count == 0 {
                taken.by_address.remove(&remote);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn permit_is_released_on_drop() {
        let second = Duration::from_secs(1);
        let permits = Permits::new(Bounds {
            connections_max: 3,
            per_address_max: 2,
            handshake_max: second,
            idle_max: second,
            control_frames_per_second_max: 1,
        });
        let here = Some(IpAddr::from([127, 0, 0, 1]));
        let there = Some(IpAddr::from([127, 0, 0, 2]));
        let first = permits.take(here).expect("a permit");
        let _second = permits.take(here).expect("a permit");
        assert_eq!(permits.take(here).err(), Some(LimitReached::Address));
        let _third = permits.take(there).expect("a permit");
        assert_eq!(permits.take(there).err(), Some(LimitReached::Listener));
        drop(first);
        let _fourth = permits.take(here).expect("the first permit was released");
        assert_eq!(permits.taken.lock().by_address.len(), 2);
    }
}
