//! The size of a cluster, and the events that its histories may have.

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
    /// How many peers have recorded before the start: the first ones.
    pub bound: u8,
    /// Records that gain nothing. A record for a grant or a claim that can succeed is free.
    pub records: u8,
    /// Whether other events may come between a read, its document, and the end of the claim.
    pub pauses: bool,
    /// Starts with release 0.4.0.
    pub rollbacks: u8,
    /// How many of the rollbacks may hit a peer that has missed the end of a life.
    pub uninformed: u8,
    /// How often a peer of release 0.4.0 may strip the holdings between its starts.
    pub strips: u8,
    pub upgrades: u8,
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
            (self.bound, "bound peers"),
            (self.records, "spare records"),
            (self.rollbacks, "rollbacks"),
            (self.uninformed, "uninformed"),
            (self.strips, "strips"),
            (self.upgrades, "upgrades"),
        ];
        let mut used = counts.iter().filter(|(count, _)| *count > 0);
        used.try_for_each(|(count, name)| write!(out, ", {count} {name}"))?;
        out.write_str(if self.pauses { ", pauses" } else { "" })
    }
}
