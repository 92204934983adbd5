//! The suggested next step for each error.

use meridian_proto::v1::ErrorReason;

use super::{Error, Refused};
use crate::Action;

pub(super) fn of(error: &Error) -> String {
    match error {
        Error::Invalid { .. } => "correct the argument".into(),
        Error::Refused(refused) => of_resource(refused).unwrap_or_else(|| of_reason(refused.reason).into()),
        Error::Connect { addresses, .. } => format!(
            "check that a node listens at {}; `meridian dev` starts one on this machine",
            addresses.first().map_or("that address", String::as_str)
        ),
        Error::Timeout { last, .. } => match last {
            Some(last) => of(last),
            None => "check with `meridian status` that a majority of the nodes is up, then try again".into(),
        },
        Error::Indeterminate { last: Some(last), .. } if needs_an_administrator(last) => {
            format!("it may have taken effect, so check before retrying; {}", of(last))
        }
        Error::Indeterminate { .. } => {
            "it may have taken effect: check before retrying, or accept that it may be applied twice".into()
        }
        Error::Fenced { .. } => "make sure that only one process uses this producer name".into(),
        Error::Corrupt { .. } | Error::Gap { .. } => {
            "read the same offsets from another replica, and check this node's disk and log".into()
        }
        Error::LogChanged { .. } => "restart from the earliest offset of the new log".into(),
        Error::Closed => "open a new producer or consumer".into(),
    }
}

fn needs_an_administrator(error: &Error) -> bool {
    use ErrorReason::{PermissionDenied, QuotaExceeded, Unauthenticated};
    matches!(error.refusal(), Some(Unauthenticated | PermissionDenied | QuotaExceeded))
}

/// The command that lifts a refusal, if the node named the missing grant or the quota.
fn of_resource(refused: &Refused) -> Option<String> {
    let resource = refused.metadata.get("resource")?;
    match refused.reason {
        ErrorReason::PermissionDenied => {
            let action = refused.metadata.get("action").filter(|action| action.parse::<Action>().is_ok())?;
            let principal = refused.metadata.get("principal").map_or("PRINCIPAL", String::as_str);
            // A tenant's principal cannot get a grant on the cluster.
            if resource == "*" && principal.starts_with("token:") && principal.contains('/') {
                return Some("use the token of a cluster administrator, or ask one to do this".into());
            }
            let resource = if resource == "*" { "--cluster" } else { resource.as_str() };
            Some(format!(
                "check your grants with `meridian whoami`; an administrator can run \
                 `meridian grant {principal} {action} {resource}`"
            ))
        }
        ErrorReason::QuotaExceeded | ErrorReason::Throttled => {
            let quota = refused.metadata.get("quota")?;
            Some(format!(
                "check the usage with `meridian quota show {resource}`; use less, or have a cluster administrator \
                 run `meridian quota set {resource} --{quota} LIMIT`"
            ))
        }
        _ => None,
    }
}

fn of_reason(reason: ErrorReason) -> &'static str {
    use ErrorReason::*;
    match reason {
        InvalidArgument => "correct the named field",
        NotFound => "check the name with its list command, such as `meridian topic list`, or create it first",
        AlreadyExists => "use the existing resource, or choose another name",
        Conflict => "check the resource's current state before trying again",
        Limit => "remove something that counts towards the named limit, or raise the limit",
        NotEnoughNodes => "use fewer replicas, add nodes, or undo the drain of another node",
        NotLeader | Unavailable => {
            "check with `meridian status` that a majority of the nodes is up, then try again"
        }
        Indeterminate => "it may have taken effect: check before retrying",
        Throttled => "reduce the request rate, or retry later",
        CorruptBatch => {
            "the batch was corrupted in transit: publish it again, and check the network and memory"
        }
        TooLarge => "send smaller messages",
        DelayTooLong => {
            "use a shorter delay, or raise the limit with `meridian topic update TOPIC --delay-max`"
        }
        RegionNotReplicated => {
            "omit the region, or replicate the namespace to it with `meridian namespace regions`"
        }
        ActiveElsewhere => {
            "consume in that region, or take over with `meridian subscription takeover TOPIC SUBSCRIPTION`"
        }
        Unauthenticated => {
            "pass a valid token (--auth-token-file, MERIDIAN_TOKEN or `AuthToken`); an administrator makes one with \
             `meridian token create`, and the first administrator's is in the nodes' `auth.bootstrap_token_file`"
        }
        PermissionDenied => "check your grants with `meridian whoami`, and ask an administrator for one",
        QuotaExceeded => "check the usage with `meridian quota show`; use less, or have the quota raised",
        WrongCluster => {
            "check the address; if the cluster was reinstalled, restart the application or recreate the client"
        }
        RegionLost => "when that region is back, run `meridian geo failback REGION` and retry",
        RegionOmitsHop => "include the relay region; `meridian geo route show` lists the routes",
        OtherHome => "make the change in the home region, which `meridian geo home list` shows",
        SequenceGap | PartialOverlap => {
            "two producers share an identity, or acknowledged data was lost: check the node's log"
        }
        DuplicateBeyondWindow => "the message is already stored; do not send it again",
        UnknownProducer | TokenExpired => "open the producer again",
        StaleEpoch => "make sure that only one process uses this producer name",
        TooManyProducers => "use fewer producers, or name and reuse them",
        TopicSealed => "the topic is being deleted: publish to another one",
        DiskFull => "free up space: shorten the retention, delete topics, or give the node more disk",
        OutOfRange => "read from `earliest`, or check the log's start and end offsets first",
        ReplicaUnavailable => {
            "choose a node that holds a replica (see `meridian topic describe`), or wait for it to catch up"
        }
        NotHeld | LeaseEnded | StaleDelivery => {
            "the message is redelivered unless it is settled; if this is frequent, lengthen or extend leases"
        }
        OtherKind => "use the subscription's existing kind, or another subscription",
        ConsumerPresent => "wait for the other consumer to leave, or use a failover or shared subscription",
        Protocol | Internal | Unspecified => "this is unexpected: check the node's log",
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::v1::Failure;

    use super::*;

    #[test]
    fn every_reason_has_a_hint_and_a_name() {
        for number in 1..=40 {
            let reason = ErrorReason::try_from(number).expect("a published reason");
            let error = Error::from(Failure::new(reason, "why"));
            assert!(error.hint().len() > 10, "{reason:?}");
            assert!(error.reason().chars().all(|c| c.is_ascii_uppercase() || c == '_'), "{reason:?}");
        }
    }

    #[test]
    fn denial_and_quota_hints_name_the_command() {
        let denied = Failure::new(ErrorReason::PermissionDenied, "why").with("action", "administer");
        let denied = Error::from(denied.with("resource", "*"));
        assert!(denied.hint().contains("`meridian grant PRINCIPAL administer --cluster`"));
        let unknown = Error::Indeterminate { what: "publish".into(), last: Some(Box::new(denied)) };
        assert!(
            unknown.hint().contains("may have taken effect") && unknown.hint().contains("meridian grant")
        );
        let full = Failure::new(ErrorReason::QuotaExceeded, "why").with("quota", "storage");
        assert!(Error::from(full.with("resource", "acme")).hint().contains("quota set acme --storage"));
    }
}
