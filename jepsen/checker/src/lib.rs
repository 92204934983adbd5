//! Checks from a history alone whether the log, the metadata, subscriptions and tenancy kept their guarantees.
//!
//! [`check`] is a pure function from a [`History`] to a [`Report`]: a verdict for each numbered guarantee, the
//! anomalies by name, and counts of what was examined. Offsets give the order of a log, so every LOG guarantee is
//! checked by sorting, in O(n log n). A linearizability search (WGL, from `porcupine-rs`) gives an independent second
//! result. It covers small partitions whole, larger ones in windows, and metadata per key. Subscriptions are also
//! checked by sorting, from the consumers' deliveries and acks and their times.
//!
//! Three rules apply to verdicts. A guarantee that was not exercised does not pass. A search that times out is
//! `unknown`, which is not a pass. No check may fail a correct system: an ambiguous history is resolved in the system's
//! favour or reported as unknown.
//!
//! Each guarantee has its own file. Liveness bounds are left to the harness, and [`check`] covers no guarantee about
//! regions.

mod anomaly;
mod ctl1_linearizable;
mod ctl1_replay;
mod ctl1_search;
mod delivery;
mod final_log;
mod findings;
mod geo4_shared_acks;
mod geo7_lost_tail;
mod index;
mod log1_durable;
mod log2_readable;
mod log3_truthful;
mod log4_agreed;
mod log5_once_in_order;
mod log6_fenced;
mod log7_real_time;
mod log8_gapless;
mod log9_gone;
mod log_search;
mod log_windows;
mod messages;
mod options;
mod partition_view;
mod promise;
mod report;
mod run_sound;
mod search;
mod sub1_until_acked;
mod sub2_ack_ends;
mod sub3_one_owner;
mod sub4_one_possession;
mod sub5_key_order;
mod sub6_dead_letters;
mod sub6_exact;
mod sub_acks;
mod sub_keys;
mod sub_possession;
mod sub_spans;
mod sub_stored;
mod sub_view;
mod table;
mod ten1_quota;
mod ten2_fair;
mod ten3_private;
mod ten4_revoked;
mod tenant_view;

pub use anomaly::{Anomaly, AnomalyKind};
pub use delivery::{DeliveryFault, DeliveryReport, Record, check_delivery};
pub use geo4_shared_acks::{SharedEvent, SharedFault, SharedReport, check_shared};
pub use geo7_lost_tail::{AckedThere, TailFault, TailReport, ToldTail, check_tail};
pub use options::Options;
pub use promise::Promise;
pub use report::{Finding, Report, Verdict};

use findings::Findings;
use index::Index;
use meridian_history::History;

/// Judges a history by every promise.
pub fn check(history: &History, options: &Options) -> Report {
    let index = Index::of(history);
    let mut report = Report::about(history, &index, options);
    for promise in Promise::ALL {
        let findings: Findings = match promise {
            Promise::Run => run_sound::check(history, &index),
            Promise::Log1 => log1_durable::check(&index),
            Promise::Log2 => log2_readable::check(&index),
            Promise::Log3 => log3_truthful::check(&index),
            Promise::Log4 => log4_agreed::check(&index),
            Promise::Log5 => log5_once_in_order::check(&index),
            Promise::Log6 => log6_fenced::check(&index),
            Promise::Log7 => log7_real_time::check(&index),
            Promise::Log8 => log8_gapless::check(&index),
            Promise::Log9 => log9_gone::check(&index),
            Promise::LogSearch => log_search::check(&index, options),
            Promise::Ctl1 => ctl1_linearizable::check(&index, options),
            Promise::Sub1 => sub1_until_acked::check(&index, options),
            Promise::Sub2 => sub2_ack_ends::check(&index),
            Promise::Sub3 => sub3_one_owner::check(&index),
            Promise::Sub4 => sub4_one_possession::check(&index, options),
            Promise::Sub5 => sub5_key_order::check(&index, options),
            Promise::Sub6 => sub6_exact::check(&index, options),
            Promise::Ten1 => ten1_quota::check(&index),
            Promise::TenUse => ten1_quota::check_use(&index),
            Promise::Ten2 => ten2_fair::check(&index),
            Promise::Ten3 => ten3_private::check(&index),
            Promise::Ten4 => ten4_revoked::check(&index),
        };
        report.add(promise, findings.settle(options.demanded.contains(&promise)));
    }
    report
}
