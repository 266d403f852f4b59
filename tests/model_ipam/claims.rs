//! Claims and their acknowledgements.
//!
//! Two rules make an old acknowledgement harmless. It names one claim, and a claim that begins
//! again has a new number. It also names the life that wrote it. That life must be the latest one,
//! and the claim must name the earlier ones as over.

use crate::defects::Defect;
use crate::protocol::Protocol;
use crate::state::{Acknowledgement, Addresses, Epochs, Peer, Round, State, Victim, write};

impl Protocol {
    /// Is `k` asked by `i`, and has it seen what for?
    pub fn can_acknowledge(&self, state: &State, k: usize, i: usize) -> bool {
        let (peer, claimant) = (&state.peers[k], &state.peers[i]);
        let (seen, asked) = (&peer.documents[i], &claimant.documents[i]);
        claimant.is_up
            && !self.stands_still(state, i)
            && asked.claim != 0
            && seen.claim != 0
            && seen.claims == asked.claims
            && claimant.round.acknowledged[k] <= peer.documents[k].epoch
    }

    /// The peer `from` answers the claim in the document of `to` that it holds. It names what
    /// belongs to living peers. If both claim an address, the one with the lower name gets it.
    pub fn answer(&self, peer: &mut Peer, from: usize, to: usize) -> Acknowledgement {
        let asked = peer.documents[to];
        let mut owned = self.owned(peer, from, to);
        if self.defect != Defect::Rivals {
            if from < to {
                owned |= peer.round.free;
            } else {
                peer.round.free &= !asked.claim;
            }
        }
        Acknowledgement {
            from: from as u8,
            to: to as u8,
            number: asked.claims,
            epoch: peer.documents[from].epoch,
            owned: owned & asked.claim,
        }
    }

    /// The claimant takes an answer to its current claim. As in the real core, an older answer
    /// replaces a newer one of the same peer, and no answer makes an address free again.
    pub fn deliver(&self, state: &mut State, message: Acknowledgement) {
        let peer = &mut state.peers[message.to as usize];
        let own = peer.documents[message.to as usize];
        if own.claim != 0 && (message.number == own.claims || self.defect == Defect::Stale) {
            peer.round.free &= !message.owned;
            peer.round.acknowledged[message.from as usize] = message.epoch + 1;
        }
    }

    /// A claim lasts at least 2 s (`SETTLE_S`). The protocol assumes that a removed peer reads its
    /// fence in that time, if it runs and reaches Coordination. The model has this order instead of
    /// a clock. It covers only the removals that the claim names.
    pub fn has_waited(&self, state: &State, i: usize) -> bool {
        let named = state.peers[i].documents[i].ended;
        let is_late = |k: usize| {
            let peer = state.original(k);
            // News of an earlier removal is not enough. The peer would begin a life that is over.
            peer.victim == Victim::Watching && named[k] > self.ended(peer, k)
        };
        self.defect == Defect::Impatient || !(0..self.peers).any(is_late)
    }

    /// Begins to collect acknowledgements. The document names the ended lives, so each peer that
    /// answers knows them.
    pub fn begin_claim(&self, peer: &mut Peer, i: usize, claim: Addresses) {
        let mut ended = Epochs::default();
        for k in 0..self.peers {
            ended[k] = self.ended(peer, k);
        }
        write(peer, i, |own| {
            own.claim = claim;
            own.claims += 1;
            own.ended = ended;
        });
        // A claim that begins again keeps its addresses, so a newer document may name some of them.
        let stamps = std::array::from_fn(|k| {
            let document = &peer.documents[k];
            let is_outside = document.named() & claim == 0 || self.defect == Defect::Overlapping;
            if k != i && self.counts(peer, k) && is_outside { document.stamp } else { 0 }
        });
        peer.round = Round { free: claim, stamps, ..Round::default() };
        peer.recording.is_final = false;
    }

    /// A claim is over. `gained` is the claimant's now.
    pub fn end_claim(&self, peer: &mut Peer, i: usize, gained: Addresses) {
        write(peer, i, |own| {
            own.blocks |= gained;
            own.claim = 0;
        });
        peer.round = Round::default();
        peer.recording.is_final = false;
        self.settle(peer, i);
    }
}
