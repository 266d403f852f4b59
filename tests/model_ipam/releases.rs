//! Changes between the present release and 0.4.0.
//!
//! A peer of 0.4.0 never records, lists grants at once, and waits for all acknowledgements. It
//! drops the fields that it does not know: its stamp, and the holdings of all peers.

use crate::protocol::Protocol;
use crate::state::{Peer, State, Victim, write};
use crate::steps::Step;

impl Protocol {
    pub fn release_steps(&self, state: &State, i: usize, found: &mut Vec<Step>) {
        let (peer, left) = (&state.peers[i], &state.left);
        if peer.victim != Victim::No {
            return;
        }
        if peer.is_former {
            let matters = state.records.iter().any(|record| record.stamp != 0);
            found.extend((left.strips > 0 && matters).then_some(Step::Strip(i)));
            found.extend((left.upgrades > 0).then_some(Step::Upgrade(i)));
        } else if left.rollbacks > 0 && (left.uninformed > 0 || self.is_informed(state, i)) {
            found.push(Step::Rollback(i));
        }
    }

    /// Does the peer know of each life that is over?
    fn is_informed(&self, state: &State, i: usize) -> bool {
        let knows = |k| self.ended(&state.peers[i], k) >= state.removed[k].max(state.begun[k]);
        (0..self.peers).all(knows)
    }

    pub fn roll_back(&self, state: &mut State, i: usize) {
        state.left.rollbacks -= 1;
        state.left.uninformed -= u8::from(!self.is_informed(state, i));
        let peer = &mut state.peers[i];
        *peer = Peer { is_former: true, is_bound: false, ..self.disk(peer, i) };
        if peer.documents[i].stamp != 0 {
            write(peer, i, |own| own.stamp = 0);
        }
        self.restart(state, i);
    }

    pub fn strip_again(&self, state: &mut State) {
        state.left.strips -= 1;
        strip(state);
    }

    pub fn upgrade(&self, state: &mut State, i: usize) {
        state.left.upgrades -= 1;
        state.peers[i] = Peer { is_former: false, ..self.disk(&state.peers[i], i) };
        self.restart(state, i);
    }
}

pub fn strip(state: &mut State) {
    for record in &mut state.records {
        (record.stamp, record.holdings) = (0, 0);
    }
}
