//! The takeover of addresses (docs/adr/0018-takeover.md) as an executable specification.
//!
//! A peer acts on the documents that have reached it. A document may arrive late, from a third
//! peer, or never. So a partition is a history in which nothing arrives.
//!
//! The model leaves out two kinds of history after a loss of Coordination:
//!
//! - A removed peer starts before its fence is back. docs/recovery.md allows that if the peer
//!   reaches the others. The real peer then listens to them first, which the model lacks.
//! - A peer in a later life is down before it has registered again. No document forbids that. The
//!   real core has rules for it, which the model lacks (README.md).
//!
//! A copy of a disk may start at any later time. It meets the original, and both run until the
//! operator stops the copy. In the meantime the other peers reach one of the two at a time.

use crate::defects::Defect;
use crate::scope::Scope;
use crate::state::*;
use crate::steps::Step;

pub struct Protocol {
    pub peers: usize,
    pub universe: Addresses,
    pub defect: Defect,
}

impl Protocol {
    pub fn new(scope: Scope, defect: Defect) -> Protocol {
        Protocol { peers: scope.peers.into(), universe: (1 << scope.addresses) - 1, defect }
    }

    /// Peer 0 owns everything, the bound peers have recorded, and all peers know that.
    pub fn start(&self, scope: Scope) -> State {
        let mut state = State { left: scope, stamp: 1, ..State::default() };
        let documents = self.first_documents(scope);
        for (i, &Document { stamp, blocks, .. }) in documents[..self.peers].iter().enumerate() {
            let is_bound = stamp != 0;
            let holdings = if is_bound { blocks } else { 0 };
            state.records[i] = Record { epoch: 0, registered: 1, stamp, holdings };
            state.peers[i] = Peer { is_up: true, is_bound, documents, ..Peer::default() };
        }
        state
    }

    pub fn first_documents(&self, scope: Scope) -> [Document; PEERS] {
        std::array::from_fn(|i| Document {
            blocks: if i == 0 { self.universe } else { 0 },
            stamp: Stamp::from(i < scope.bound.into()),
            ..Document::default()
        })
    }

    pub fn take(&self, before: &State, step: Step) -> State {
        let mut state = *before;
        match step {
            Step::Crash(i) => {
                state.left.crashes -= 1;
                state.peers[i] = self.disk(&before.peers[i], i);
            }
            Step::Restart(i) => self.restart(&mut state, i),
            Step::Receive { to, what } => {
                let (peer, document) = (&mut state.peers[to], what.document);
                peer.documents[usize::from(what.writer)] = document;
                peer.ended = std::array::from_fn(|k| peer.ended[k].max(document.ended[k]));
                if peer.is_up && !self.stands_still(&state, to) {
                    self.settle(&mut state.peers[to], to);
                }
            }
            Step::Grant { from, to, address } => {
                state.left.grants -= 1;
                state.granted |= address;
                let epoch = state.peers[from].documents[to].epoch;
                write(&mut state.peers[from], from, |own| {
                    own.blocks &= !address;
                    own.made += 1;
                    let place = own
                        .grants
                        .iter_mut()
                        .find(|grant| grant.number == 0)
                        .expect("room for a grant");
                    *place = Grant { number: own.made, address, to: to as u8, epoch };
                });
            }
            Step::Remove { by, victim } => self.remove(&mut state, by, victim),
            Step::RemoveRunning { by, victim, fate } => {
                self.remove_running(&mut state, by, victim, fate)
            }
            Step::ReadFence(i) => self.read_fence(&mut state, i),
            Step::Return(i) => self.come_back(&mut state, i),
            Step::Claim(i) => {
                state.left.claims -= 1;
                let claim = self.unowned(&state.peers[i], i);
                self.begin_claim(&mut state.peers[i], i, claim);
            }
            Step::Acknowledge { from, to } => {
                let message = self.answer(&mut state.peers[from], from, to);
                self.deliver(&mut state, message);
            }
            Step::Send { from, to } => {
                state.left.messages -= 1;
                let message = self.answer(&mut state.peers[from], from, to);
                assert!(state.sent[0].replace(message).is_none(), "no room for a message");
                state.sent.sort();
            }
            Step::Deliver(place) => {
                self.deliver(&mut state, before.sent[place].expect("a message"))
            }
            Step::Record(i) => self.record(&mut state, i),
            Step::Read(i) => self.read(&mut state, i),
            Step::Finish { peer, reaches_donors } => self.finish(&mut state, peer, reaches_donors),
            Step::Check(i) => state.peers[i].recording.confirmed = self.check(before, i),
            Step::Complete(i) => self.complete(&mut state, i),
            Step::LoseState { peer, from } => self.lose_state(&mut state, peer, from),
            Step::LoseRecords => {
                state.left.lost_records -= 1;
                state.records = Default::default();
                state.has_lost = self.defect == Defect::Reachable;
            }
            Step::Register(i) => self.register(&mut state, i),
            Step::WriteAgain { by, victim } => {
                state.records[victim].epoch = self.ended(&state.peers[by], victim);
                // A peer watches its fence, and a claim waits long enough for its answer.
                if state.peers[victim].is_up && state.peers[victim].victim == Victim::No {
                    self.register(&mut state, victim);
                }
            }
            Step::CopyDisk(i) => {
                state.left.copies -= 1;
                state.peers[ASIDE] = self.disk(&before.peers[i], i);
                state.image = Image::Stored(i as u8);
            }
            Step::StartCopy(i) => {
                state.peers.swap(i, ASIDE);
                self.restart(&mut state, i);
                state.peers.swap(i, ASIDE);
                state.image = Image::Refused(i as u8);
            }
            Step::Switch(i) => {
                state.left.switches -= 1;
                switch(&mut state, i);
            }
            Step::StopCopy(i) => self.stop_copy(&mut state, i),
            Step::Rollback(i) => self.roll_back(&mut state, i),
            Step::Strip(_) => self.strip_again(&mut state),
            Step::Upgrade(i) => self.upgrade(&mut state, i),
        }
        state
    }

    /// A peer changes no document and acknowledges no claim while another machine has its name.
    /// The same holds while it knows that its life is over.
    pub fn stands_still(&self, state: &State, i: usize) -> bool {
        (state.collides(i) && self.defect != Defect::Restless)
            || self.has_stopped(&state.peers[i], i)
    }

    /// The original continues. Its claim begins again, because the document of the copy may have
    /// replaced it.
    fn stop_copy(&self, state: &mut State, i: usize) {
        if state.image == Image::Reached(i as u8) {
            switch(state, i);
        }
        (state.image, state.peers[ASIDE]) = (Image::None, Peer::default());
        let peer = &mut state.peers[i];
        if peer.documents[i].claim != 0 {
            self.begin_claim(peer, i, peer.documents[i].claim);
        }
        self.settle(peer, i);
    }
}

/// Exchanges the two machines with one name. Gossip publishes the document of the reached one as
/// the newest version.
fn switch(state: &mut State, i: usize) {
    let newest = state.peers.iter().map(|peer| peer.documents[i].version).max().unwrap_or(0);
    state.peers.swap(i, ASIDE);
    state.peers[i].documents[i].version = newest + 1;
    let is_reached = state.image == Image::Reached(i as u8);
    state.image = if is_reached { Image::Refused(i as u8) } else { Image::Reached(i as u8) };
}
