//! Every threshold of failure detection, and the order that they must keep.
//!
//! `replica_latency_tolerance_ms` is added to each comparison of a node with its peers.

use std::time::Duration;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

// All detectors

/// A tick that is this late shows that the node itself was not running, and has missed a check.
pub const PAUSE: Duration = CHECK_INTERVAL;
/// One witness cannot tell a sick peer from a broken link.
pub(crate) const WITNESSES_MIN: usize = 2;
/// A delay stands out at this multiple of what is usual for its node, and of what the others take.
pub const OUTLIER_FACTOR: u32 = 3;
/// An observation counts for this long, and a node is slow once it has been so throughout.
pub(crate) const EVIDENCE_WINDOW: Duration = ms(3000);
/// The time constants of the usual delay. It rises slowly, so that a gradual decline does not become usual.
pub(crate) const USUAL_FALL: Duration = ms(1000);
pub(crate) const USUAL_RISE: Duration = ms(600_000);
/// How long a node stays out after its first failure, and at most. The maximum also forgives one relapse.
pub(crate) const HOLD_MIN: Duration = ms(1000);
pub(crate) const HOLD_MAX: Duration = ms(60_000);

// Health checks

/// How often witnesses, the judge and the leader lease expect a tick.
pub const TICK: Duration = ms(100);
pub(crate) const TICKS_PER_CHECK: u32 = 2;
const CHECK_INTERVAL: Duration = TICK.saturating_mul(TICKS_PER_CHECK);
/// The shortest wait that can be silence: five ticks, also with the default tolerance.
pub(crate) const SILENCE: Duration = ms(450);
/// Some work on all partitions holds a healthy node's core.
pub(crate) const SILENCE_PER_PARTITION: Duration = Duration::from_micros(5);
/// The longest wait that is not silence. A first contact, with its handshakes, may always take it.
pub const SILENCE_MAX: Duration = ms(3000);

// The controller's verdicts

/// A broker whose reports are missing for this long has stopped reporting.
pub(crate) const MISSING: Duration = CHECK_INTERVAL.saturating_mul(2);
pub(crate) const REPORT_LIFETIME: Duration = ms(1000);
/// Leaders learn of a verdict before the demotion, or they would readmit the broker at once.
pub(crate) const NOTICE: Duration = CHECK_INTERVAL;
/// A network that has just become slow looks like a cut one. Leaderships with `acks=1` wait this long after the
/// verdict, by when any response would have arrived.
pub(crate) const CUT_OFF: Duration = SILENCE_MAX.saturating_sub(SILENCE);

// A leader that may have been replaced

pub(crate) const LEASE_TERM: Duration = ms(400);
/// The time for the last reports of a pause to reach the controller, and for its verdict to be committed.
pub(crate) const VERDICT_DELAY: Duration = ms(2000);
/// A node that hears from nobody for this long has probably been replaced.
pub const ISOLATION: Duration = ms(1500);
/// From then on, it asks its cores whether followers still fetch. These need not be neighbors.
pub const ISOLATION_SUSPECTED: Duration = ms(1000);

// A voter's disk

/// An active controller reports a disk operation that takes this long.
pub const CONTROLLER_STALL: Duration = ms(800);
/// A broker tells its neighbors when its voter has waited this long for the disk.
pub const VOTER_STALL: Duration = ms(1200);

// Replicas

/// How often a leader judges the replicas that it waits for.
pub const REPLICA_TICK: Duration = ms(25);
/// Longer than a hiccup of 0.3 s, and short enough for the controller to commit the change within 0.5 s.
pub(crate) const FOLLOWER_STALL: Duration = ms(350);
/// A new leader disturbs every client of the partition.
pub(crate) const LEADER_STALL: Duration = ms(1500);
/// For a replica's first records. A follower may be opening the log, or in a fetch backoff of a second.
pub(crate) const COLD_STALL: Duration = ms(2000);
/// A sample stands for at most this long, so that no verdict rests on fewer than six.
pub(crate) const SAMPLE_WEIGHT_MAX: Duration = EVIDENCE_WINDOW.checked_div(6).unwrap();
/// Under overload, single waits scatter this far beyond the delay that all replicas have in common.
pub(crate) const SCATTER_FACTOR: u32 = 16;
/// The limit of that delay.
pub(crate) const COMMON_DELAY_MAX: Duration = ms(500);

/// For the timing of replicas, which runs for every append.
pub(crate) const fn micros(duration: Duration) -> i64 {
    duration.as_micros() as i64
}

const fn ascend(mut durations: &[Duration]) -> bool {
    while let [first, rest @ ..] = durations {
        if matches!(rest.first(), Some(next) if first.as_nanos() >= next.as_nanos()) {
            return false;
        }
        durations = rest;
    }
    true
}

// A lease survives a tick that is no pause, and expires before its holder can be replaced.
const _: () = assert!(ascend(&[TICK.saturating_add(PAUSE), LEASE_TERM, SILENCE, SILENCE_MAX]));
// A silent broker has missed its reports, and those of its witnesses still count.
const _: () = assert!(ascend(&[CHECK_INTERVAL, MISSING, SILENCE, REPORT_LIFETIME, VERDICT_DELAY]));
// A broker is demoted before its verdict ends, and before it turns its clients away.
const _: () = assert!(ascend(&[NOTICE, HOLD_MIN, HOLD_MAX]));
const _: () = assert!(ascend(&[SILENCE.saturating_add(NOTICE), ISOLATION_SUSPECTED, ISOLATION]));
// A broker that has lost the controller learns of its verdict from its peers in time.
const _: () = assert!(ascend(&[REPORT_LIFETIME, CUT_OFF]));
// A leader's pause is not taken for a follower's stall.
const _: () = assert!(ascend(&[REPLICA_TICK.saturating_add(PAUSE), FOLLOWER_STALL]));
// A stalled controller is replaced before anything needs its decision.
const _: () = assert!(ascend(&[FOLLOWER_STALL, CONTROLLER_STALL, VOTER_STALL, LEADER_STALL, COLD_STALL]));
// No sample overshoots an average, and slowness is found before it becomes usual.
const _: () = assert!(ascend(&[SAMPLE_WEIGHT_MAX, USUAL_FALL, EVIDENCE_WINDOW, USUAL_RISE]));
