//! What must hold in each state.

use crate::gossip::Published;
use crate::protocol::Protocol;
use crate::state::{State, Victim};
use crate::steps::Step;

/// Returns the invariant that does not hold.
pub fn check(protocol: &Protocol, state: &State) -> Option<String> {
    twice(protocol, state).or_else(|| lost(protocol, state))
}

/// No two running peers may allocate the same address, unless one could not know of its removal.
///
/// That is a peer that was removed while it ran, does not reach Coordination, and has no document
/// that names its removal. docs/recovery.md warns the operator of it. A scope without such
/// removals has no exception.
pub fn twice(protocol: &Protocol, state: &State) -> Option<String> {
    let mut owned = 0;
    for i in (0..protocol.peers).filter(|&i| state.peers[i].is_up) {
        let peer = state.original(i);
        let cannot_know = peer.victim == Victim::CutOff && !protocol.knows_its_end(peer, i);
        if cannot_know || protocol.has_stopped(peer, i) {
            continue;
        }
        let blocks = peer.documents[i].blocks;
        if owned & blocks != 0 {
            return Some(format!(
                "address {:b} is owned by peer {i} and by another",
                owned & blocks
            ));
        }
        owned |= blocks;
    }
    None
}

/// When nothing fails any more and dead peers are removed, all space must be owned in the end.
fn lost(protocol: &Protocol, state: &State) -> Option<String> {
    let up: Vec<usize> = (0..protocol.peers).filter(|&i| state.peers[i].is_up).collect();
    up.first()?;
    let mut state = *state;
    (state.left.removals, state.left.claims) = (u8::MAX, u8::MAX);
    let (mut steps, mut taken) = (Vec::new(), 0);
    loop {
        protocol.steps(&state, &mut steps);
        steps.extend(next_arrival(protocol, &state, &up));
        // Documents first, then acknowledgements, then new claims: no peer is slow any more.
        let next = steps.iter().filter(|step| rank(step) > 0).max_by_key(|step| rank(step));
        let owned = up.iter().fold(0, |found, &i| found | state.peers[i].documents[i].blocks);
        match next {
            Some(&step) if taken < 100 => state = protocol.take(&state, step),
            _ if owned == protocol.universe => return None,
            _ => return Some(format!("address {:b} has no owner", protocol.universe & !owned)),
        }
        taken += 1;
    }
}

/// A document that one running peer has, and another one lacks.
fn next_arrival(protocol: &Protocol, state: &State, up: &[usize]) -> Option<Step> {
    (0..protocol.peers).find_map(|writer| {
        let holder = up.iter().max_by_key(|&&i| state.peers[i].documents[writer].version)?;
        let newest = Published::held(state, *holder, writer);
        up.iter().find_map(|&to| newest.arrival(state, to))
    })
}

fn rank(step: &Step) -> u8 {
    match step {
        Step::StopCopy(_) | Step::ReadFence(_) | Step::Return(_) => 7,
        Step::Register(_) | Step::WriteAgain { .. } => 6,
        Step::Remove { .. } => 5,
        Step::Receive { .. } => 4,
        Step::Complete(_) => 3,
        Step::Acknowledge { .. } => 2,
        Step::Claim(_) => 1,
        _ => 0,
    }
}
