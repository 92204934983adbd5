//! Counts the conditions that a run has reached.

use std::fmt::Display;

/// How often each thing that can be met was met. [`met!`](crate::met) makes one.
pub trait Counts: Default + Display + Send {
    /// What another run has met too.
    fn add(&mut self, other: &Self);

    /// What was met less often than that, each with its count.
    fn rarer_than(&self, least: u64) -> Vec<String>;
}

/// Names the operations, and the conditions under which one was met: an enum `Met`, and `Coverage`, a count for each.
#[macro_export]
macro_rules! met {
    ($($name:ident),* $(,)?) => {
        /// An operation, or a condition under which one was met.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Met { $($name),* }

        const ALL: &[Met] = &[$(Met::$name),*];

        /// How often each was met.
        #[derive(Clone, Debug)]
        pub(crate) struct Coverage(Vec<u64>);

        impl Default for Coverage {
            fn default() -> Self {
                Self(vec![0; ALL.len()])
            }
        }

        impl Coverage {
            pub(crate) fn met(&mut self, met: Met) {
                self.0[met as usize] += 1;
            }
        }

        impl $crate::Counts for Coverage {
            fn add(&mut self, other: &Self) {
                self.0.iter_mut().zip(&other.0).for_each(|(met, more)| *met += more);
            }

            fn rarer_than(&self, least: u64) -> Vec<String> {
                let rare = ALL.iter().filter(|m| self.0[**m as usize] < least);
                rare.map(|m| format!("{m:?}: {}", self.0[*m as usize])).collect()
            }
        }

        impl std::fmt::Display for Coverage {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                ALL.iter().try_for_each(|m| writeln!(f, "{:>10}  {m:?}", self.0[*m as usize]))
            }
        }
    };
}
