//! The scopes that `make model` visits, with the protocol itself and with planted defects.

use crate::defects::Defect;
use crate::histories;
use crate::scope::Scope;
use crate::steps::Step;

/// The steps after which a search begins.
type Start = fn() -> Vec<Step>;

const TINY: Scope = Scope {
    peers: 3,
    addresses: 1,
    grants: 1,
    crashes: 1,
    removals: 1,
    running: 0,
    cut_off: 0,
    claims: 1,
    messages: 0,
    lost_states: 0,
    lost_records: 0,
    copies: 0,
    switches: 0,
    bound: 0,
    records: 0,
    pauses: false,
    rollbacks: 0,
    uninformed: 0,
    strips: 0,
    upgrades: 0,
};
const SMALL: Scope = Scope { grants: 3, crashes: 2, removals: 2, claims: 2, ..TINY };
const RUNNING: Scope = Scope { crashes: 0, running: 1, ..TINY };
const CUT_OFF: Scope = Scope { crashes: 0, cut_off: 1, ..TINY };
const LOST_STATE: Scope = Scope { crashes: 0, removals: 0, lost_states: 1, ..TINY };
const LOST_RECORDS: Scope = Scope { lost_records: 1, ..TINY };
const COPY: Scope = Scope { copies: 1, switches: 2, ..TINY };
const THREE_FENCES: Scope = Scope { addresses: 4, crashes: 3, removals: 3, ..TINY };
/// All faults, except the removal of a peer that runs.
const ALL_FAULTS: Scope =
    Scope { addresses: 4, messages: 1, lost_states: 1, lost_records: 1, switches: 1, ..COPY };
const FULL: Scope = Scope {
    grants: 3,
    claims: 4,
    messages: 3,
    lost_states: 2,
    lost_records: 1,
    copies: 1,
    switches: 2,
    records: 2,
    ..THREE_FENCES
};
/// A donor loses its state while its grant is on the way.
const LATE_GRANT: Scope = Scope { claims: 2, lost_states: 1, ..TINY };
/// A peer acknowledges a claim, and then loses its state.
const LOST_PROMISE: Scope = Scope { lost_states: 1, ..RUNNING };
/// One peer claims the same address twice, and another one owns it in the meantime.
const TWO_CLAIMS: Scope = Scope { peers: 2, claims: 2, messages: 2, lost_states: 2, ..LOST_STATE };
const BOUND: Scope = bound(TINY);
/// Nothing fails, but a claimant may hold documents of different age.
const NO_FAULTS: Scope = Scope { crashes: 0, removals: 0, ..BOUND };
const RIVALS: Scope = Scope { grants: 0, claims: 2, ..BOUND };
const ROLLBACK: Scope = Scope { rollbacks: 1, ..BOUND };
/// A disk is copied between the record of a claim and its completion.
const COPIED_CLAIM: Scope =
    Scope { peers: 2, bound: 2, copies: 1, switches: 1, pauses: true, ..RIVALS };
const THREE_LIVES: Scope =
    Scope { peers: 2, addresses: 4, removals: 3, running: 3, claims: 2, ..RUNNING };

/// The same scope, in which all peers have recorded before the start.
const fn bound(scope: Scope) -> Scope {
    Scope { bound: scope.peers, ..scope }
}

/// The search must find a fault in each of these.
pub const PLANTED: &[(Defect, Scope)] = &[
    (Defect::Hasty, SMALL),
    (Defect::Twice, SMALL),
    (Defect::Revenant, SMALL),
    (Defect::Unregistered, SMALL),
    (Defect::Legacy, SMALL),
    (Defect::Rivals, SMALL),
    (Defect::Trusting, Scope { lost_states: 1, ..TINY }),
    (Defect::Unconfirmed, Scope { crashes: 2, removals: 2, ..LOST_RECORDS }),
    (Defect::Restless, COPY),
    (Defect::Stale, TWO_CLAIMS),
    (Defect::Impatient, RUNNING),
    (Defect::Deaf, CUT_OFF),
    (Defect::Outlived, LOST_PROMISE),
    (Defect::Patient, Scope { crashes: 2, ..BOUND }),
    (Defect::Unrecorded, BOUND),
    (Defect::Unchecked, BOUND),
    (Defect::Early, BOUND),
    (Defect::Unreachable, bound(LOST_RECORDS)),
    (Defect::Reachable, Scope { lost_records: 1, ..bound(RUNNING) }),
    (Defect::Unannounced, RIVALS),
    (Defect::Credulous, BOUND),
    (Defect::Recent, Scope { pauses: true, ..RIVALS }),
    (Defect::Overlapping, Scope { crashes: 2, removals: 2, ..RIVALS }),
    (Defect::Partial, Scope { grants: 2, records: 1, ..NO_FAULTS }),
    (Defect::Abandoned, COPIED_CLAIM),
];

/// These faults lie deep, so the search begins after some given steps. From there it must find
/// the fault, and none in the protocol itself.
pub const DEEP: &[(Defect, Scope, Start)] = &[
    (Defect::Unnamed, LATE_GRANT, histories::return_after_takeover),
    (Defect::Foreign, Scope { records: 1, ..LATE_GRANT }, histories::grant_of_a_lost_life),
    (
        Defect::Forgetful,
        Scope { crashes: 2, records: 1, ..LOST_RECORDS },
        histories::crash_in_record,
    ),
    (
        Defect::Belated,
        Scope { peers: 4, bound: 2, grants: 3, ..NO_FAULTS },
        histories::mistaken_claim,
    ),
];

/// The protocol itself fails here, after the given steps.
pub const KNOWN_LIMITS: &[(Scope, Start)] = &[
    // A victim that runs grants an address to a new life, which does not know of the removal.
    (Scope { crashes: 1, removals: 2, ..CUT_OFF }, Vec::new),
    (Scope { lost_states: 1, ..CUT_OFF }, Vec::new),
    (Scope { lost_records: 1, ..LOST_PROMISE }, histories::claim_of_a_running_victim),
    // Here a claim waits forever instead, for a life that only a copy has begun.
    (Scope { peers: 2, running: 1, ..ALL_FAULTS }, Vec::new),
    // A claim has passed a peer over. With release 0.4.0, it lists a grant of the removed donor.
    (Scope { uninformed: 1, ..ROLLBACK }, Vec::new),
];

/// The search must visit all states of these.
pub const COMPLETE: &[Scope] = &[
    TINY,
    Scope { grants: 2, ..TINY },
    Scope { claims: 2, ..LOST_STATE },
    LOST_RECORDS,
    Scope { crashes: 0, removals: 0, ..COPY },
    Scope { grants: 0, ..COPY },
    // Acknowledgements that are lost, late or repeated.
    Scope { messages: 2, ..TINY },
    Scope { grants: 0, claims: 2, messages: 2, ..TINY },
    Scope { messages: 2, ..LOST_STATE },
    TWO_CLAIMS,
    // Victims that run.
    Scope { addresses: 4, cut_off: 1, messages: 1, ..RUNNING },
    Scope { grants: 0, removals: 2, running: 2, ..RUNNING },
    Scope { removals: 2, running: 2, ..THREE_LIVES },
    // Four addresses.
    Scope { addresses: 4, grants: 2, ..TINY },
    Scope { peers: 4, addresses: 4, ..TINY },
    // Several faults in one history.
    Scope { addresses: 4, crashes: 2, removals: 2, ..TINY },
    Scope { peers: 2, crashes: 0, running: 1, ..COPY },
    Scope { lost_records: 1, ..RUNNING },
    LOST_PROMISE,
    Scope { lost_records: 1, ..LOST_STATE },
    // Peers that are bound from the start.
    Scope { grants: 2, ..BOUND },
    Scope { grants: 2, bound: 2, ..TINY },
    Scope { addresses: 2, crashes: 2, ..BOUND },
    Scope { peers: 4, bound: 4, grants: 2, ..NO_FAULTS },
    Scope { claims: 2, ..bound(LOST_STATE) },
    bound(LOST_RECORDS),
    Scope { crashes: 0, removals: 0, ..bound(COPY) },
    Scope { grants: 0, ..bound(COPY) },
    Scope { messages: 2, ..BOUND },
    Scope { messages: 2, ..RIVALS },
    bound(TWO_CLAIMS),
    Scope { addresses: 4, cut_off: 1, messages: 1, ..bound(RUNNING) },
    Scope { grants: 0, removals: 2, running: 2, ..bound(RUNNING) },
    Scope { lost_records: 1, ..bound(RUNNING) },
    Scope { lost_records: 1, ..bound(LOST_STATE) },
    // Records without a gain, and events between a read and its effects.
    Scope { records: 1, ..TINY },
    Scope { records: 1, pauses: true, ..BOUND },
    Scope { grants: 2, records: 1, ..NO_FAULTS },
    Scope { records: 1, ..RIVALS },
    Scope { pauses: true, ..RIVALS },
    Scope { pauses: true, ..bound(RUNNING) },
    COPIED_CLAIM,
    // Release 0.4.0.
    ROLLBACK,
    Scope { crashes: 0, removals: 0, records: 1, strips: 1, upgrades: 1, ..ROLLBACK },
];

/// These take minutes. The search visits them only if the caller names a cap.
pub const LARGE: &[Scope] = &[
    LATE_GRANT,
    Scope { removals: 2, running: 2, ..RUNNING },
    COPY,
    Scope { grants: 1, ..SMALL },
    Scope { grants: 0, ..THREE_FENCES },
    Scope { peers: 4, addresses: 4, grants: 0, crashes: 2, removals: 2, ..TINY },
    THREE_LIVES,
    bound(LOST_PROMISE),
    Scope { crashes: 2, removals: 2, ..BOUND },
    Scope { peers: 2, ..ALL_FAULTS },
];

/// These are too large for the search, so they get random histories. A victim that runs, a lost
/// state and lost records together are one of the `KNOWN_LIMITS`. So each scope lacks one of them.
pub const WALKED: &[Scope] = &[
    FULL,
    Scope { running: 3, lost_states: 0, ..FULL },
    Scope { running: 3, lost_records: 0, ..FULL },
    Scope { peers: 4, ..FULL },
    Scope { peers: 4, running: 3, lost_states: 0, ..FULL },
    Scope { peers: 4, running: 3, lost_records: 0, ..FULL },
    Scope { pauses: true, ..bound(FULL) },
    Scope { peers: 4, bound: 4, running: 3, lost_states: 0, ..FULL },
    Scope { peers: 4, bound: 3, running: 3, lost_records: 0, pauses: true, ..FULL },
    Scope { rollbacks: 2, strips: 1, upgrades: 1, ..bound(FULL) },
];

/// Random histories of the first of these scopes must show each of these defects.
pub const FOUND_BY_WALKS: &[Defect] = &[
    Defect::Hasty,
    Defect::Twice,
    Defect::Rivals,
    Defect::Trusting,
    Defect::Revenant,
    Defect::Unregistered,
    Defect::Legacy,
    Defect::Stale,
    Defect::Restless,
];

/// The search visits these with and without the reduction. Each kind of step occurs in one of them.
pub const COMPARED: &[Scope] = &[
    TINY,
    LOST_STATE,
    Scope { grants: 0, ..LOST_RECORDS },
    Scope { crashes: 0, removals: 0, ..COPY },
    Scope { cut_off: 1, messages: 1, ..RUNNING },
    Scope { pauses: true, ..BOUND },
    Scope { crashes: 0, removals: 0, strips: 1, upgrades: 1, ..ROLLBACK },
];
