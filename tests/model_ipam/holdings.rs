//! Records: a peer writes its holdings to Coordination before it gains an address.
//!
//! A receiver writes and then reads, and so does a claimant. So one of the two sees the other: the
//! claimant finds the grant in the holdings, or the receiver finds that the donor's life is over.

use crate::defects::Defect;
use crate::protocol::Protocol;
use crate::state::{Recording, State, Victim, write};
use crate::steps::Step;

impl Protocol {
    /// The next steps of the record of a peer that runs and does not stand still.
    pub fn record_steps(&self, state: &State, i: usize, found: &mut Vec<Step>) {
        let (peer, left) = (&state.peers[i], &state.left);
        let recording = &peer.recording;
        if peer.is_former || (peer.victim == Victim::CutOff && !recording.has_read) {
            return;
        }
        if recording.stamp == 0 {
            if left.records > 0 || self.would_gain(state, i) {
                found.push(Step::Record(i));
            }
            if self.defect == Defect::Early && self.check(state, i) != recording.confirmed {
                found.push(Step::Check(i));
            }
        } else if left.pauses && !recording.has_read {
            found.push(Step::Read(i));
        } else {
            found.push(Step::Finish { peer: i, reaches_donors: true });
            if left.records > 0 && recording.offers.iter().any(|offer| offer.1 > 0) {
                found.push(Step::Finish { peer: i, reaches_donors: false });
            }
        }
    }

    /// Would a record list a grant or decide a claim, if nothing else happened? Only the other
    /// records need a budget to keep the search finite.
    fn would_gain(&self, state: &State, i: usize) -> bool {
        let peer = &state.peers[i];
        let is_early = self.defect == Defect::Early;
        let donors = if is_early { peer.recording.confirmed } else { self.check(state, i) };
        donors != 0 || (self.is_due(state, i) && self.decision(state, i).is_some())
    }

    /// Has the peer a claim that only waits for answers and for a read?
    pub fn is_due(&self, state: &State, i: usize) -> bool {
        let peer = &state.peers[i];
        peer.documents[i].claim != 0 && !peer.round.is_decided && self.has_waited(state, i)
    }

    /// One bit for each donor that offers a grant, and whose life Coordination confirms now.
    pub fn check(&self, state: &State, i: usize) -> u8 {
        let peer = &state.peers[i];
        let is_new = |k: usize| {
            let life = peer.documents[k].epoch;
            self.offers(peer, i, k)
                .any(|grant| (life, grant.number) > peer.documents[i].received[k])
        };
        (0..self.peers)
            .filter(|&k| k != i && is_new(k) && self.confirms(state, k, peer.documents[k].epoch))
            .fold(0, |found, k| found | 1 << k)
    }

    /// Is this life of the donor registered, and has no fence ended it? The absence of a fence is
    /// not enough, because Coordination may have lost it.
    fn confirms(&self, state: &State, donor: usize, life: u8) -> bool {
        let (record, peer) = (state.records[donor], state.original(donor));
        let is_over = record.epoch > life || record.registered > life + 1;
        let is_reached = peer.is_up && peer.documents[donor].epoch == life;
        match self.defect {
            Defect::Unchecked => true,
            Defect::Unreachable => !is_over,
            Defect::Reachable => !is_over && (is_reached || !state.has_lost),
            _ => !is_over && record.registered == life + 1,
        }
    }

    /// Writes the holdings under a new stamp. That also registers the life.
    pub fn record(&self, state: &mut State, i: usize) {
        if !self.would_gain(state, i) {
            state.left.records -= 1;
        }
        let registered = state.records[i].registered;
        if registered > state.peers[i].documents[i].epoch + 1 {
            // The write fails, because a copy has registered a later life. The peer ends that one.
            state.peers[i].ended[i] = registered;
            return self.come_back(state, i);
        }
        state.stamp += 1;
        let (peer, stamp) = (&state.peers[i], state.stamp);
        let own = peer.documents[i];
        let mut recording = Recording { stamp, is_final: self.is_due(state, i), ..peer.recording };
        let is_partial = self.defect == Defect::Partial;
        let mut holdings = if is_partial { own.blocks | own.claim } else { own.named() };
        for k in (0..self.peers).filter(|&k| k != i) {
            for grant in self.offers(peer, i, k) {
                holdings |= grant.address;
                recording.offers[k] = (peer.documents[k].epoch, grant.number);
            }
        }
        (state.peers[i].recording, state.peers[i].is_bound) = (recording, true);
        self.register(state, i);
        let record = &mut state.records[i];
        if record.registered == own.epoch + 1 {
            (record.stamp, record.holdings) = (stamp, holdings);
        }
    }

    /// Reads all of Coordination at one moment.
    pub fn read(&self, state: &mut State, i: usize) {
        let mut recording = state.peers[i].recording;
        for (k, &(life, number)) in recording.offers.iter().enumerate() {
            if number > 0 && self.defect != Defect::Early && self.confirms(state, k, life) {
                recording.confirmed |= 1 << k;
            }
        }
        if recording.is_final {
            self.decide(state, i);
        }
        state.peers[i].recording = Recording { has_read: true, is_final: false, ..recording };
    }

    /// Sets the stamp and lists the confirmed grants, in one version of the document.
    pub fn finish(&self, state: &mut State, i: usize, reaches_donors: bool) {
        if !state.left.pauses {
            self.read(state, i);
        }
        state.left.records -= u8::from(!reaches_donors);
        let seen = state.peers[i];
        let Recording { stamp, offers, confirmed, .. } = seen.recording;
        let peer = &mut state.peers[i];
        peer.recording = Recording::default();
        write(peer, i, |own| {
            own.stamp = stamp;
            for k in (0..self.peers).filter(|k| reaches_donors && confirmed & 1 << k != 0) {
                let (life, last) = offers[k];
                let grants = self.offers(&seen, i, k).filter(|grant| grant.number <= last);
                for grant in grants.filter(|_| seen.documents[k].epoch == life) {
                    own.list(k, life, grant);
                }
            }
        });
        if !state.left.pauses && self.can_complete(state, i) {
            self.complete(state, i);
        }
    }
}
