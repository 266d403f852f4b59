//! When a claim ends, and what it gains. Each living peer must answer, or its holdings do.

use crate::defects::Defect;
use crate::protocol::Protocol;
use crate::state::{Addresses, PEERS, State, Victim};

/// What a read of Coordination means for a claim.
#[derive(Default)]
pub struct Decision {
    left_out: Addresses,
    /// See `Round::awaited`.
    awaited: u8,
}

impl Protocol {
    /// None: the claim lacks a fence, or the answer of a living peer or of one that is back.
    pub fn decision(&self, state: &State, i: usize) -> Option<Decision> {
        let (peer, mut decision) = (&state.peers[i], Decision::default());
        for k in (0..self.peers).filter(|&k| k != i) {
            let ended = self.ended(peer, k);
            let is_living = peer.documents[k].epoch >= ended;
            let needed = peer.documents[k].epoch.max(ended);
            let record = state.records[k];
            let is_back = ended > 0 && record.registered > ended;
            let is_asked = (is_living && self.defect != Defect::Hasty) || is_back;
            let is_confirmed = record.epoch >= ended || self.defect == Defect::Unconfirmed;
            // If the claimant reads a later fence than it knew, its claim begins again.
            let is_news = !is_living && !is_back && record.epoch > ended;
            if !is_confirmed || is_news {
                return None;
            }
            let answer = peer.round.acknowledged[k];
            let is_unnamed = answer > needed + 1 && self.defect != Defect::Unnamed;
            let is_outlived = record.registered > answer && self.defect != Defect::Outlived;
            if !is_asked || (answer > needed && !is_unnamed && !is_outlived) {
                continue;
            }
            match self.answer_of_holdings(state, i, k) {
                Some(addresses) => decision.left_out |= addresses,
                None if self.defect == Defect::Belated => decision.awaited |= 1 << k,
                None => return None,
            }
        }
        Some(decision)
    }

    /// Do the holdings of `k` answer for it, given what the peer `i` knows?
    pub fn has_holdings(&self, state: &State, i: usize, k: usize) -> bool {
        let (peer, record) = (&state.peers[i], state.records[k]);
        let (document, ended) = (&peer.documents[k], self.ended(peer, k));
        let is_current = record.registered == document.epoch.max(ended) + 1;
        // Version 0 also stands for a peer that the claimant has never met.
        let is_unstamped = document.epoch >= ended && document.version > 0 && document.stamp == 0;
        record.stamp != 0 && (is_current || self.defect == Defect::Foreign) && !is_unstamped
    }

    /// What the claimant `i` must leave out for a silent peer. None: it must wait for that peer.
    fn answer_of_holdings(&self, state: &State, i: usize, k: usize) -> Option<Addresses> {
        let (peer, record) = (&state.peers[i], state.records[k]);
        let is_complete = match self.defect {
            Defect::Credulous => true,
            Defect::Recent => peer.documents[k].stamp == record.stamp,
            _ => peer.round.stamps[k] == record.stamp,
        };
        let waits = peer.is_former || self.defect == Defect::Patient;
        let addresses = if is_complete { 0 } else { record.holdings };
        (!waits && self.has_holdings(state, i, k)).then_some(addresses)
    }

    /// Applies a read to the claim. Later acknowledgements can only take more out of it.
    pub fn decide(&self, state: &mut State, i: usize) {
        if let Some(Decision { left_out, awaited }) = self.decision(state, i) {
            let round = &mut state.peers[i].round;
            round.free &= !left_out;
            (round.is_decided, round.awaited, round.stamps) = (true, awaited, [0; PEERS]);
        }
    }

    /// A peer of release 0.4.0 does not record. It reads Coordination and completes in one step.
    pub fn can_complete(&self, state: &State, i: usize) -> bool {
        let (peer, round) = (&state.peers[i], &state.peers[i].round);
        if peer.is_former || self.defect == Defect::Unannounced {
            let can_read = peer.victim != Victim::CutOff;
            return can_read && self.is_due(state, i) && self.decision(state, i).is_some();
        }
        let is_missing = |k: usize| round.awaited & 1 << k != 0 && round.acknowledged[k] == 0;
        round.is_decided && !peer.recording.has_read && !(0..self.peers).any(is_missing)
    }

    pub fn complete(&self, state: &mut State, i: usize) {
        if !state.peers[i].round.is_decided {
            self.decide(state, i);
        }
        let peer = &mut state.peers[i];
        let gained = peer.round.free & !self.owned(peer, i, PEERS);
        self.end_claim(peer, i, gained);
    }
}
