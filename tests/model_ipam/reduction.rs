//! Leaves out orders of events that make no difference: a partial order reduction (Godefroid,
//! "Partial-Order Methods for the Verification of Concurrent Systems", 1996).
//!
//! Most arrivals of documents are silent. The receiver writes nothing, and does not learn of its
//! own removal. Only later steps of the same peer depend on such an arrival, and it stays possible.
//! So the search postpones it until it changes the result of a step.
//!
//! Each state of the full search is then a visited state plus silent arrivals. `invariants::twice`
//! cannot tell the two apart, but `invariants::lost` can. So `make model` also runs the full search
//! in small scopes, and compares the results.

use crate::gossip::{Cluster, Published};
use crate::protocol::Protocol;
use crate::state::State;
use crate::steps::Step;

/// A step and its result. Silent arrivals at the peer that acts may have come before it.
pub type Move = (Step, State);
/// Returns the moves that a search follows from a state.
pub type Moves = fn(&Protocol, &Cluster) -> Vec<Move>;

/// All that may happen next, including arrivals of documents.
pub fn all_steps(protocol: &Protocol, cluster: &Cluster) -> Vec<Step> {
    let (state, mut steps) = (&cluster.state, Vec::new());
    protocol.steps(state, &mut steps);
    for i in 0..protocol.peers {
        steps.extend(cluster.published.iter().filter_map(|each| each.arrival(state, i)));
    }
    steps
}

/// Each event is a move of its own.
pub fn all_moves(protocol: &Protocol, cluster: &Cluster) -> Vec<Move> {
    let steps = all_steps(protocol, cluster);
    steps.into_iter().map(|step| (step, protocol.take(&cluster.state, step))).collect()
}

/// Silent arrivals happen only directly before a step that depends on them.
pub fn necessary_moves(protocol: &Protocol, cluster: &Cluster) -> Vec<Move> {
    let mut steps = Vec::new();
    protocol.outside_steps(&cluster.state, &mut steps);
    let mut moves: Vec<Move> =
        steps.into_iter().map(|step| (step, protocol.take(&cluster.state, step))).collect();
    for i in 0..protocol.peers {
        moves.append(&mut moves_of(protocol, cluster, i));
    }
    moves
}

/// Tries each step of the peer `i` after each sequence of silent arrivals.
fn moves_of(protocol: &Protocol, cluster: &Cluster, i: usize) -> Vec<Move> {
    let (mut starts, mut done) = (vec![cluster.state], 0);
    let mut known = vec![knowledge(&cluster.state, i)];
    let (mut moves, mut steps) = (Vec::<Move>::new(), Vec::new());
    while let Some(&start) = starts.get(done) {
        done += 1;
        protocol.steps_of(&start, i, &mut steps);
        steps.extend(cluster.published.iter().filter_map(|each| each.arrival(&start, i)));
        for step in steps.drain(..) {
            let next = protocol.take(&start, step);
            if matches!(step, Step::Receive { .. }) && is_silent(protocol, &start, &next, i) {
                if !known.contains(&knowledge(&next, i)) {
                    known.push(knowledge(&next, i));
                    starts.push(next);
                }
            } else if !moves.iter().any(|(_, kept)| leads_to(protocol, kept, &next, i)) {
                moves.retain(|(_, kept)| !leads_to(protocol, &next, kept, i));
                moves.push((step, next));
            }
        }
    }
    moves
}

/// All that silent arrivals can change.
fn knowledge(state: &State, i: usize) -> [[u8; 4]; 2] {
    let peer = &state.peers[i];
    [std::array::from_fn(|writer| peer.documents[writer].version), peer.ended]
}

fn is_silent(protocol: &Protocol, before: &State, after: &State, i: usize) -> bool {
    let (before, after) = (&before.peers[i], &after.peers[i]);
    before.documents[i].version == after.documents[i].version
        && (!after.is_up || protocol.ended(before, i) == protocol.ended(after, i))
}

/// Do silent arrivals at the peer `i` lead from one state to the other? It tries only one order. A
/// wrong "no" costs time, but loses no state.
fn leads_to(protocol: &Protocol, from: &State, goal: &State, i: usize) -> bool {
    if from.left != goal.left || from.peers[i].documents[i] != goal.peers[i].documents[i] {
        return false;
    }
    let mut state = *from;
    for writer in 0..protocol.peers {
        if let Some(step) = Published::held(goal, i, writer).arrival(&state, i) {
            let next = protocol.take(&state, step);
            if !is_silent(protocol, &state, &next, i) {
                return false;
            }
            state = next;
        }
    }
    state == *goal
}
