//! Claims and their acknowledgements.
//!
//! Two rules make an old acknowledgement harmless. It names one claim, and a claim that begins
//! again has a new number. It also names the life that wrote it. That life must be the latest one,
//! and the claim must name the earlier ones as over.

use crate::protocol::Protocol;
use crate::scopes::Defect;
use crate::state::{Acknowledgement, Addresses, Epochs, Peer, State, Victim, write};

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
            && claimant.acknowledged[k] <= peer.documents[k].epoch
    }

    /// The peer `from` answers the claim in the document of `to` that it holds. It names what
    /// belongs to living peers. If both claim an address, the one with the lower name gets it.
    pub fn answer(&self, peer: &mut Peer, from: usize, to: usize) -> Acknowledgement {
        let asked = peer.documents[to];
        let mut owned = self.owned(peer, from, to);
        if self.defect != Defect::Rivals {
            if from < to {
                owned |= peer.free;
            } else {
                peer.free &= !asked.claim;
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
            peer.free &= !message.owned;
            peer.acknowledged[message.from as usize] = message.epoch + 1;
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

    /// Has every living peer acknowledged the claim, and every removed one that is back?
    pub fn is_acknowledged(&self, state: &State, i: usize) -> bool {
        let peer = &state.peers[i];
        (0..self.peers).filter(|&k| k != i).all(|k| {
            let ended = self.ended(peer, k);
            let is_living = peer.documents[k].epoch >= ended;
            let needed = peer.documents[k].epoch.max(ended);
            let record = state.records[k];
            let is_back = ended > 0 && record.registered > ended;
            let is_asked = (is_living && self.defect != Defect::Hasty) || is_back;
            let is_confirmed = record.epoch >= ended || self.defect == Defect::Unconfirmed;
            // If the claimant reads a later fence than it knew, its claim begins again.
            let is_news = !is_living && !is_back && record.epoch > ended;
            let answer = peer.acknowledged[k];
            let is_unnamed = answer > needed + 1 && self.defect != Defect::Unnamed;
            let is_outlived = record.registered > answer && self.defect != Defect::Outlived;
            let has_answered = answer > needed && !is_unnamed && !is_outlived;
            is_confirmed && !is_news && (!is_asked || has_answered)
        })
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
        peer.free = claim;
        peer.acknowledged = Epochs::default();
    }

    /// A claim is over. `gained` is the claimant's now.
    pub fn end_claim(&self, peer: &mut Peer, i: usize, gained: Addresses) {
        write(peer, i, |own| {
            own.blocks |= gained;
            own.claim = 0;
        });
        peer.free = 0;
        peer.acknowledged = Epochs::default();
        self.settle(peer, i);
    }
}
