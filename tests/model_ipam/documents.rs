//! What a peer concludes from the documents that it holds, and how it updates its own one.

use crate::protocol::Protocol;
use crate::scopes::Defect;
use crate::state::{Addresses, Grant, PEERS, Peer, write};

impl Protocol {
    /// Lives of `k` before this one are over, as far as the peer knows.
    pub fn ended(&self, peer: &Peer, k: usize) -> u8 {
        peer.documents[..self.peers]
            .iter()
            .map(|document| document.ended[k])
            .fold(peer.ended[k], u8::max)
    }

    /// Does the document of `k` count, or is its life over?
    pub fn counts(&self, peer: &Peer, k: usize) -> bool {
        peer.documents[k].epoch >= self.ended(peer, k)
    }

    /// What belongs to living peers, as far as the peer knows; `but` one.
    pub fn owned(&self, peer: &Peer, i: usize, but: usize) -> Addresses {
        let mut found = 0;
        for k in (0..self.peers).filter(|&k| k != but && (k == i || self.counts(peer, k))) {
            found |= peer.documents[k].blocks;
            for grant in peer.documents[k].grants.iter().filter(|grant| grant.number > 0) {
                if grant.epoch >= self.ended(peer, grant.to as usize) {
                    found |= grant.address;
                }
            }
        }
        found
    }

    /// What no living peer owns or claims.
    pub fn unowned(&self, peer: &Peer, i: usize) -> Addresses {
        self.universe & !self.owned(peer, i, PEERS) & !self.claimed(peer, i)
    }

    /// What other living peers claim.
    fn claimed(&self, peer: &Peer, i: usize) -> Addresses {
        (0..self.peers)
            .filter(|&k| k != i && self.counts(peer, k))
            .fold(0, |found, k| found | peer.documents[k].claim)
    }

    /// Brings the own document up to date: lists what was granted, drops grants that have arrived.
    pub fn settle(&self, peer: &mut Peer, i: usize) {
        let seen = *peer;
        let own = seen.documents[i];
        let mut next = own;
        let busy = self.claimed(&seen, i);
        for k in (0..self.peers).filter(|&k| k != i) {
            let donor = &seen.documents[k];
            if self.defect != Defect::Legacy && !self.counts(&seen, k) {
                continue;
            }
            let mut grants = donor.grants;
            grants.sort_by_key(|grant| grant.number);
            for grant in grants.iter().filter(|grant| grant.number > 0) {
                let place = (donor.epoch, grant.number);
                let is_known = own.received[k] >= place && self.defect != Defect::Twice;
                if grant.to as usize != i || grant.epoch != own.epoch || is_known {
                    continue;
                }
                if grant.address & busy != 0 {
                    break;
                }
                next.blocks |= grant.address;
                next.received[k] = next.received[k].max(place);
            }
        }
        for grant in next.grants.iter_mut().filter(|grant| grant.number > 0) {
            let to = grant.to as usize;
            let has_arrived = seen.documents[to].received[i] >= (own.epoch, grant.number);
            if has_arrived || grant.epoch < self.ended(&seen, to) {
                *grant = Grant::default();
            }
        }
        next.grants.sort_by_key(|grant| grant.number);
        if next != own {
            write(peer, i, |document| *document = next);
        }
        if own.claim != 0 && (0..self.peers).any(|k| self.ended(peer, k) > own.ended[k]) {
            // The peers that have acknowledged it did not know this.
            self.begin_claim(peer, i, own.claim);
        }
    }
}
