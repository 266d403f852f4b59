//! What a peer concludes from the documents that it holds, and how it updates its own one.

use crate::defects::Defect;
use crate::protocol::Protocol;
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

    /// The grants of the donor `k` that the peer has not listed and may list, in their order.
    pub fn offers(&self, peer: &Peer, i: usize, k: usize) -> impl Iterator<Item = Grant> {
        let (own, donor) = (&peer.documents[i], &peer.documents[k]);
        let is_new = move |grant: &Grant| {
            let is_known = own.received[k] >= (donor.epoch, grant.number);
            grant.number > 0
                && (grant.to as usize, grant.epoch) == (i, own.epoch)
                && (!is_known || self.defect == Defect::Twice)
                && (self.counts(peer, k) || self.defect == Defect::Legacy)
        };
        let mut grants = donor.grants;
        grants.sort_by_key(|grant| grant.number);
        let is_unclaimed = move |grant: &Grant| grant.address & self.claimed(peer, i) == 0;
        grants.into_iter().filter(is_new).take_while(is_unclaimed)
    }

    /// Brings the own document up to date: drops grants that have arrived, and lists what was
    /// granted unless the peer is bound.
    pub fn settle(&self, peer: &mut Peer, i: usize) {
        let seen = *peer;
        let own = seen.documents[i];
        let mut next = own;
        if !seen.is_bound || self.defect == Defect::Unrecorded {
            for k in (0..self.peers).filter(|&k| k != i) {
                for grant in self.offers(&seen, i, k) {
                    next.list(k, seen.documents[k].epoch, grant);
                }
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
