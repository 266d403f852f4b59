//! How the life of a peer ends, and how its next one begins.
//!
//! A peer may be removed while it runs. It continues as before until it reads its fence, or gets a
//! document that names its life as over. Then it stops, registers its next life, and begins it.

use crate::defects::Defect;
use crate::protocol::Protocol;
use crate::releases::strip;
use crate::state::{ASIDE, Document, Peer, Record, State, UNMATCHED, Victim, write};

impl Protocol {
    /// Is there a life of the peer that no fence has ended?
    pub fn lives(&self, state: &State, i: usize) -> bool {
        latest_life(state, i) >= state.removed[i]
    }

    /// Writes the fence of `victim`, or reads it if another peer has written it.
    pub fn remove(&self, state: &mut State, by: usize, victim: usize) {
        if self.lives(state, victim) {
            state.left.removals -= 1;
            state.removed[victim] = latest_life(state, victim) + 1;
        }
        let epoch = state.removed[victim];
        state.records[victim] = Record { epoch, ..Record::default() };
        let peer = &mut state.peers[by];
        let claim = peer.documents[by].claim;
        write(peer, by, |own| own.ended[victim] = epoch);
        if claim != 0 {
            // A record that is under way has not waited for this victim.
            self.begin_claim(peer, by, claim);
        }
        self.settle(peer, by);
    }

    /// The real peer removes only a peer that it does not reach. In the model that may be any peer.
    pub fn remove_running(&self, state: &mut State, by: usize, victim: usize, fate: Victim) {
        match fate {
            Victim::CutOff => state.left.cut_off -= 1,
            _ => state.left.running -= 1,
        }
        state.peers[victim].victim = fate;
        if state.collides(victim) {
            state.peers[ASIDE].victim = fate;
        }
        self.remove(state, by, victim);
    }

    pub fn read_fence(&self, state: &mut State, i: usize) {
        let peer = &mut state.peers[i];
        (peer.victim, peer.ended[i]) = (Victim::Watching, state.records[i].epoch);
    }

    /// Has the peer read its fence, or a document that names its life as over?
    pub fn knows_its_end(&self, peer: &Peer, i: usize) -> bool {
        !self.counts(peer, i)
    }

    /// A peer that knows of its removal allocates no address until its next life has begun.
    pub fn has_stopped(&self, peer: &Peer, i: usize) -> bool {
        let ignores = peer.victim == Victim::CutOff && self.defect == Defect::Deaf;
        peer.victim != Victim::No && self.knows_its_end(peer, i) && !ignores
    }

    /// A peer that has stopped begins its next life. If it had a claim, that begins again.
    pub fn come_back(&self, state: &mut State, i: usize) {
        let peer = &mut state.peers[i];
        let (claim, epoch) = (peer.documents[i].claim, self.ended(peer, i));
        // A copy may have begun this life already, and a second fence may have ended it.
        peer.victim = if epoch < state.removed[i] { Victim::Watching } else { Victim::No };
        begin_life(peer, i, epoch);
        if claim != 0 {
            self.begin_claim(peer, i, claim);
        }
        self.settle(peer, i);
        self.register(state, i);
    }

    /// What is left of a peer when its process ends.
    pub fn disk(&self, peer: &Peer, i: usize) -> Peer {
        let Peer { documents, ended, is_bound, is_former, .. } = *peer;
        let forgets = self.defect == Defect::Forgetful && documents[i].stamp == 0;
        Peer { documents, ended, is_bound: is_bound && !forgets, is_former, ..Peer::default() }
    }

    /// A peer reads its record before anything else. If it was removed, its next life begins
    /// without space.
    pub fn restart(&self, state: &mut State, i: usize) {
        let record = state.records[i];
        let peer = &mut state.peers[i];
        peer.is_up = true;
        let own = peer.documents[i];
        peer.is_bound |= record.stamp != 0 && record.registered == own.epoch + 1 && !peer.is_former;
        if record.epoch > own.epoch && self.defect != Defect::Revenant {
            begin_life(peer, i, record.epoch);
        } else if own.claim != 0 {
            // This may be a copy, whose original has completed the claim under the same stamp.
            if own.stamp != 0 && self.defect != Defect::Abandoned {
                peer.documents[i].stamp = UNMATCHED;
            }
            self.end_claim(peer, i, 0);
        }
        if peer.is_former {
            strip(state);
        }
        self.register(state, i);
        self.settle(&mut state.peers[i], i);
    }

    pub fn register(&self, state: &mut State, i: usize) {
        if self.defect != Defect::Unregistered {
            // Both machines with one name reach Coordination.
            let life = state.peers[i].documents[i].epoch.max(state.original(i).documents[i].epoch);
            state.begun[i] = state.begun[i].max(life);
            let record = &mut state.records[i];
            if record.registered <= life {
                *record = Record { epoch: record.epoch, registered: life + 1, ..Record::default() };
            }
        }
    }

    /// The peer forgets all documents, and begins a life after the registered one. The real peer
    /// keeps the addresses of its pods. It cannot have granted those, and the model has no pods.
    pub fn lose_state(&self, state: &mut State, i: usize, from: usize) {
        state.left.lost_states -= 1;
        let (lost, restored) = (state.peers[i].documents[i], state.peers[from].documents[i]);
        let (documents, is_former) = (self.first_documents(state.left), state.peers[i].is_former);
        let mut peer = Peer { is_up: true, is_former, documents, ..Peer::default() };
        let mut own = Document { epoch: state.records[i].registered, ..Document::default() };
        own.ended[i] = own.epoch;
        if self.defect == Defect::Trusting {
            own = Document { claim: 0, ..restored };
        }
        peer.documents[i] = Document { version: lost.version + 1, claims: lost.claims, ..own };
        state.peers[i] = peer;
        self.register(state, i);
    }
}

/// A copy of a removed peer may have begun a life that the original does not know.
fn latest_life(state: &State, i: usize) -> u8 {
    state.begun[i].max(state.original(i).documents[i].epoch)
}

/// Writes the first document of the life `epoch`, without blocks, grants, a claim or a stamp.
fn begin_life(peer: &mut Peer, i: usize, epoch: u8) {
    (peer.is_bound, peer.round, peer.recording) = Default::default();
    write(peer, i, |own| {
        let Document { version, received, claims, ended, .. } = *own;
        *own = Document { version, epoch, received, claims, ended, ..Document::default() };
        own.ended[i] = epoch;
    });
}
