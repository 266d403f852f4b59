//! The sizes of cluster that the search visits, and the rules that it leaves out as a test.

use std::fmt;

/// How many peers and addresses there are, and how often each event may happen in one history.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Scope {
    pub peers: u8,
    pub addresses: u8,
    pub grants: u8,
    pub crashes: u8,
    pub removals: u8,
    /// How many of the removals may hit a peer that runs and reaches Coordination.
    pub running: u8,
    /// How many of the removals may hit a peer that runs and does not reach Coordination.
    pub cut_off: u8,
    pub claims: u8,
    /// How many acknowledgements may be lost, late or repeated. All others arrive at once.
    pub messages: u8,
    pub lost_states: u8,
    pub lost_records: u8,
    pub copies: u8,
    /// How often the other peers may change between a copy and its original.
    pub switches: u8,
}

impl fmt::Display for Scope {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        write!(out, "{} peers", self.peers)?;
        let counts = [
            (self.addresses, "addresses"),
            (self.grants, "grants"),
            (self.crashes, "crashes"),
            (self.removals, "removals"),
            (self.running, "running victims"),
            (self.cut_off, "cut-off victims"),
            (self.claims, "claims"),
            (self.messages, "messages"),
            (self.lost_states, "lost states"),
            (self.lost_records, "losses of Coordination"),
            (self.copies, "copied disks"),
            (self.switches, "switches"),
        ];
        let mut used = counts.iter().filter(|(count, _)| *count > 0);
        used.try_for_each(|(count, name)| write!(out, ", {count} {name}"))
    }
}

/// A rule that the protocol needs. `None` is the protocol itself; the others leave one rule out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Defect {
    None,
    /// A claimant does not wait for peers that are unreachable.
    Hasty,
    /// A peer lists a grant again when an old document shows it.
    Twice,
    /// A removed peer keeps its space when it returns.
    Revenant,
    /// A removed peer takes space without having registered its return.
    Unregistered,
    /// A peer lists what a removed peer granted to it.
    Legacy,
    /// Two peers that claim the same address both take it.
    Rivals,
    /// A peer that has lost its state continues with the version of its document that it gets back.
    Trusting,
    /// A claimant does not read the fences again, so it misses that Coordination has lost its
    /// records.
    Unconfirmed,
    /// Two machines with one name continue to change their documents.
    Restless,
    /// A claimant counts the acknowledgement of an earlier claim.
    Stale,
    /// A claimant does not wait until a removed peer that runs has read its fence.
    Impatient,
    /// A removed peer without Coordination ignores a document that names its removal.
    Deaf,
    /// A claimant counts the answer of a new life, although its claim does not end the former one.
    Unnamed,
    /// A claimant counts the answer of a life, although Coordination has a later one.
    Outlived,
}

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
    ..THREE_FENCES
};
/// A donor loses its state while its grant is on the way.
const LATE_GRANT: Scope = Scope { claims: 2, lost_states: 1, ..TINY };
/// A peer acknowledges a claim, and then loses its state.
const LOST_PROMISE: Scope = Scope { lost_states: 1, ..RUNNING };
/// One peer claims the same address twice, and another one owns it in the meantime.
const TWO_CLAIMS: Scope = Scope { peers: 2, claims: 2, messages: 2, lost_states: 2, ..LOST_STATE };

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
    (Defect::Unnamed, LATE_GRANT),
    (Defect::Outlived, LOST_PROMISE),
];

/// The protocol itself fails here. A victim that runs grants an address to a new life, which does
/// not know of the removal. Then two living peers own the address.
pub const KNOWN_LIMITS: &[Scope] = &[
    Scope { crashes: 1, removals: 2, ..CUT_OFF },
    Scope { lost_states: 1, ..CUT_OFF },
    Scope { lost_records: 1, ..LOST_PROMISE },
    // Here a claim waits forever instead, for a life that only a copy has begun.
    Scope { peers: 2, running: 1, ..ALL_FAULTS },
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
    Scope { peers: 2, addresses: 4, removals: 3, running: 3, claims: 2, ..RUNNING },
    // Four addresses.
    Scope { addresses: 4, grants: 2, ..TINY },
    Scope { peers: 4, addresses: 4, ..TINY },
    // Several faults in one history.
    Scope { addresses: 4, crashes: 2, removals: 2, ..TINY },
    Scope { grants: 0, ..THREE_FENCES },
    Scope { peers: 4, addresses: 4, grants: 0, crashes: 2, removals: 2, ..TINY },
    Scope { peers: 2, crashes: 0, running: 1, ..COPY },
    Scope { lost_records: 1, ..RUNNING },
    LOST_PROMISE,
    Scope { lost_records: 1, ..LOST_STATE },
];

/// These take minutes. The search visits them only if the caller names a cap.
pub const LARGE: &[Scope] = &[
    LATE_GRANT,
    Scope { removals: 2, running: 2, ..RUNNING },
    COPY,
    Scope { grants: 1, ..SMALL },
    THREE_FENCES,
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
    Scope { grants: 0, claims: 2, ..LOST_RECORDS },
    Scope { crashes: 0, removals: 0, ..COPY },
    Scope { cut_off: 1, messages: 1, ..RUNNING },
];
