//! Follows one history without further faults, and looks for space that stays without an owner.

use crate::fingerprint::{Plain, fingerprint};
use crate::gossip::Published;
use crate::protocol::Protocol;
use crate::scope::Scope;
use crate::state::{Addresses, PEERS, State};
use crate::steps::Step;
use std::collections::HashSet;
use std::hash::BuildHasherDefault;

/// A history ends after this many steps, even if a step is possible.
const LONGEST: usize = 100;
/// The states of this many first steps are remembered.
const REMEMBERED: usize = 30;

/// The states whose history was followed before: for each silent peer, and without one.
#[derive(Default)]
pub struct Healing([HashSet<u64, BuildHasherDefault<Plain>>; PEERS + 1]);

impl Healing {
    /// If dead peers are removed, all space must be owned in the end. If one of them stays and has
    /// holdings, all space must be owned that is not reserved for it.
    pub fn lost(&mut self, protocol: &Protocol, state: &State) -> Option<String> {
        let up: Vec<usize> = (0..protocol.peers).filter(|&i| state.peers[i].is_up).collect();
        up.first()?;
        let Scope { peers, pauses, .. } = state.left;
        let left = Scope { peers, pauses, removals: u8::MAX, claims: u8::MAX, ..Scope::default() };
        let state = State { left, sent: Default::default(), granted: 0, ..*state };
        let may_stay = |&k: &usize| !state.peers[k].is_up && state.records[k].stamp != 0;
        // A claimant of release 0.4.0 waits for all peers.
        let may_pass = up.iter().all(|&i| !state.peers[i].is_former);
        let silent = (0..protocol.peers).filter(|k| may_pass && may_stay(k)).map(Some);
        silent.chain([None]).find_map(|silent| self.follow(protocol, state, &up, silent))
    }

    fn follow(
        &mut self,
        protocol: &Protocol,
        mut state: State,
        up: &[usize],
        silent: Option<usize>,
    ) -> Option<String> {
        let (left, mut steps) = (state.left, Vec::new());
        for taken in 0..LONGEST {
            let known = &mut self.0[silent.unwrap_or(PEERS)];
            if taken < REMEMBERED && !known.insert(fingerprint(&state, &[])) {
                return None;
            }
            protocol.steps(&state, &mut steps);
            steps.extend(next_arrival(protocol, &state, up));
            if let Some(k) = silent {
                let reserved = reserved(&state, up, k);
                steps.retain(|step| match *step {
                    Step::Remove { victim, .. } => victim != k || !protocol.lives(&state, k),
                    Step::Claim(i) => protocol.unowned(&state.peers[i], i) & !reserved != 0,
                    _ => true,
                });
            }
            let next = steps.iter().filter(|step| rank(step) > 0).max_by_key(|step| rank(step));
            let Some(&step) = next else { break };
            state = State { left, ..protocol.take(&state, step) };
        }
        let owned = up.iter().fold(0, |found, &i| found | state.peers[i].documents[i].blocks);
        let lost = protocol.universe & !owned;
        let Some(k) = silent else {
            return (lost != 0).then(|| format!("address {lost:b} has no owner"));
        };
        let lost = lost & !reserved(&state, up, k);
        (lost != 0 && up.iter().all(|&i| protocol.has_holdings(&state, i, k)))
            .then(|| format!("address {lost:b} has no owner while peer {k} is silent"))
    }
}

/// The holdings of a silent peer, what the others know of its document, and their grants to it.
fn reserved(state: &State, up: &[usize], silent: usize) -> Addresses {
    up.iter().fold(state.records[silent].holdings, |found, &i| {
        let documents = &state.peers[i].documents;
        let grants = documents[i].grants.iter().filter(|grant| usize::from(grant.to) == silent);
        grants.fold(found | documents[silent].named(), |found, grant| found | grant.address)
    })
}

/// A document that one running peer has, and another one lacks.
fn next_arrival(protocol: &Protocol, state: &State, up: &[usize]) -> Option<Step> {
    (0..protocol.peers).find_map(|writer| {
        let holder = up.iter().max_by_key(|&&i| state.peers[i].documents[writer].version)?;
        let newest = Published::held(state, *holder, writer);
        up.iter().find_map(|&to| newest.arrival(state, to))
    })
}

/// Documents first, then acknowledgements, then records, then new claims: no peer is slow any more.
fn rank(step: &Step) -> u8 {
    match step {
        Step::StopCopy(_) | Step::ReadFence(_) | Step::Return(_) => 8,
        Step::Register(_) | Step::WriteAgain { .. } => 7,
        Step::Remove { .. } => 6,
        Step::Receive { .. } => 5,
        Step::Read(_) | Step::Finish { .. } | Step::Complete(_) => 4,
        Step::Acknowledge { .. } => 3,
        Step::Record(_) => 2,
        Step::Claim(_) => 1,
        _ => 0,
    }
}
