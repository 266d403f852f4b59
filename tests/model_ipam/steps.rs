//! The events of the model, and when each of them may happen.

use crate::defects::Defect;
use crate::gossip::Published;
use crate::protocol::Protocol;
use crate::state::{Addresses, Image, State, Victim, bits};

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Step {
    Crash(usize),
    Restart(usize),
    /// A peer that is down finds the document at its next start.
    Receive {
        to: usize,
        what: Published,
    },
    Grant {
        from: usize,
        to: usize,
        address: Addresses,
    },
    Remove {
        by: usize,
        victim: usize,
    },
    RemoveRunning {
        by: usize,
        victim: usize,
        fate: Victim,
    },
    /// A removed peer that runs reads its fence. If it was cut off, it reaches Coordination again.
    ReadFence(usize),
    /// A running peer that knows of its removal registers its next life, and begins it.
    Return(usize),
    Claim(usize),
    /// An acknowledgement that arrives at once, and only once.
    Acknowledge {
        from: usize,
        to: usize,
    },
    /// An acknowledgement goes into the network.
    Send {
        from: usize,
        to: usize,
    },
    /// The acknowledgement at this place of `State::sent` arrives.
    Deliver(usize),
    /// The peer writes its holdings.
    Record(usize),
    /// The peer reads Coordination after that write. Only a scope with `pauses` has this step.
    Read(usize),
    /// The peer writes the document that ends its record. Without `pauses`, it also reads
    /// Coordination before, and completes a decided claim afterwards.
    Finish {
        peer: usize,
        reaches_donors: bool,
    },
    /// The peer checks its donors before the write. Only `Defect::Early` has this step.
    Check(usize),
    Complete(usize),
    /// The peer starts without files, and gets its document from another one.
    LoseState {
        peer: usize,
        from: usize,
    },
    LoseRecords,
    Register(usize),
    WriteAgain {
        by: usize,
        victim: usize,
    },
    CopyDisk(usize),
    StartCopy(usize),
    /// The other peers lose one of two machines with this name, and reach the other one.
    Switch(usize),
    StopCopy(usize),
    /// The peer starts again with release 0.4.0.
    Rollback(usize),
    /// A peer of release 0.4.0 strips all holdings again.
    Strip(usize),
    /// A peer of release 0.4.0 starts again with the present one.
    Upgrade(usize),
}

impl Protocol {
    /// All that may happen next, except arrivals of documents.
    pub fn steps(&self, state: &State, found: &mut Vec<Step>) {
        found.clear();
        self.outside_steps(state, found);
        (0..self.peers).for_each(|i| self.steps_of(state, i, found));
    }

    /// The steps that depend on no received document.
    pub fn outside_steps(&self, state: &State, found: &mut Vec<Step>) {
        let is_in_first_life = |i: usize| state.peers[i].documents[i].epoch == 0;
        let is_running =
            |i: usize| state.peers[i].is_up || is_in_first_life(i) || !self.lives(state, i);
        // A loss of first registrations alone only delays steps.
        let matters = state
            .records
            .iter()
            .any(|each| each.epoch > 0 || each.registered > 1 || each.stamp > 0);
        if state.left.lost_records > 0 && matters && (0..self.peers).all(is_running) {
            found.push(Step::LoseRecords);
        }
        for (place, message) in state.sent.iter().enumerate() {
            if message.map_or(false, |message| state.peers[message.to as usize].is_up) {
                found.push(Step::Deliver(place));
            }
        }
    }

    /// The steps of one peer. They must not depend on the documents that other peers have received,
    /// except for news of their own removal. reduction.rs relies on that.
    pub fn steps_of(&self, state: &State, i: usize, found: &mut Vec<Step>) {
        let epoch = state.peers[i].documents[i].epoch;
        if state.peers[i].is_up {
            self.steps_of_running(state, i, found);
        } else if epoch.max(state.records[i].epoch) >= state.removed[i] {
            found.push(Step::Restart(i));
        }
    }

    fn steps_of_running(&self, state: &State, i: usize, found: &mut Vec<Step>) {
        let (peer, left) = (&state.peers[i], &state.left);
        let others = (0..self.peers).filter(|&k| k != i);
        if left.copies > 0 {
            found.push(Step::CopyDisk(i));
        } else if state.image == Image::Stored(i as u8) {
            found.push(Step::StartCopy(i));
        } else if state.collides(i) {
            found.push(Step::StopCopy(i));
            found.extend((left.switches > 0).then(|| Step::Switch(i)));
        }
        let is_registered = state.records[i].registered > peer.documents[i].epoch;
        let forgets = self.defect == Defect::Unregistered;
        let is_known = peer.documents[i].epoch == 0 || is_registered || forgets;
        if left.crashes > 0 && !state.collides(i) && (is_known || peer.victim != Victim::No) {
            found.push(Step::Crash(i));
        }
        if self.has_stopped(peer, i) {
            found.push(Step::Return(i));
        }
        if peer.victim != Victim::No && state.records[i].epoch > self.ended(peer, i) {
            found.push(Step::ReadFence(i));
        }
        if self.stands_still(state, i) {
            return;
        }
        if !is_registered && !forgets && peer.victim == Victim::No {
            found.push(Step::Register(i));
        }
        for k in others {
            if left.lost_states > 0 && state.peers[k].is_up && is_registered {
                found.push(Step::LoseState { peer: i, from: k });
            }
            if peer.victim != Victim::CutOff {
                self.fences(state, i, k, found);
            }
            if self.can_acknowledge(state, i, k) {
                found.push(Step::Acknowledge { from: i, to: k });
            }
            // The question may be late or repeated, too. So the claim may be over by now.
            if left.messages > 0 && peer.documents[k].claim != 0 {
                found.push(Step::Send { from: i, to: k });
            }
            if left.grants > 0 && self.counts(peer, k) {
                let addresses = bits(peer.documents[i].blocks & distinct(state));
                found.extend(addresses.map(|address| Step::Grant { from: i, to: k, address }));
            }
        }
        if left.claims > 0 && peer.documents[i].claim == 0 && self.unowned(peer, i) != 0 {
            found.push(Step::Claim(i));
        }
        if self.can_complete(state, i) {
            found.push(Step::Complete(i));
        }
        self.record_steps(state, i, found);
        self.release_steps(state, i, found);
    }

    /// The fences of `victim` that `by` may write.
    fn fences(&self, state: &State, by: usize, victim: usize, found: &mut Vec<Step>) {
        let (known, left) = (self.ended(&state.peers[by], victim), &state.left);
        if known > state.records[victim].epoch {
            found.push(Step::WriteAgain { by, victim });
        }
        if !self.lives(state, victim) {
            // A second removal matters only if `by` does not know of the first one.
            if known < state.removed[victim] {
                found.push(Step::Remove { by, victim });
            }
        } else if left.removals > 0 && !state.peers[victim].is_up {
            found.push(Step::Remove { by, victim });
        } else if left.removals > 0 {
            for (count, fate) in [(left.running, Victim::Watching), (left.cut_off, Victim::CutOff)]
            {
                if count > 0 {
                    found.push(Step::RemoveRunning { by, victim, fate });
                }
            }
        }
    }
}

/// The addresses that were granted before, and one more. No step tells the others apart, so a grant
/// of any of them leads to the same states with other names.
fn distinct(state: &State) -> Addresses {
    state.granted | (state.granted + 1)
}
