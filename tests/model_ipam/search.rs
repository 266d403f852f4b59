//! Visits the states of one scope, breadth first.

use crate::defects::Defect;
use crate::fingerprint::Plain;
use crate::gossip::{Cluster, Published};
use crate::protocol::Protocol;
use crate::reduction::{Moves, all_steps};
use crate::scope::Scope;
use crate::state::State;
use crate::steps::Step;
use crate::walks::closest;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use std::time::Instant;

/// For each state that was seen: the one before it. The first state has itself.
type Seen = HashMap<u64, u64, BuildHasherDefault<Plain>>;

#[derive(Default)]
pub struct Outcome {
    pub states: usize,
    pub depth: u32,
    pub seconds: f64,
    pub is_complete: bool,
    /// What is wrong, and the steps that lead there.
    pub fault: Option<(String, Vec<Step>)>,
}

pub struct Search {
    protocol: Protocol,
    first: Cluster,
    moves: Moves,
}

impl Search {
    pub fn new(scope: Scope, defect: Defect, moves: Moves) -> Search {
        let protocol = Protocol::new(scope, defect);
        let first = Cluster { state: protocol.start(scope), published: Vec::new() };
        Search { protocol, first, moves }
    }

    /// Makes the search begin after these steps.
    pub fn after(mut self, way: &[Step]) -> Search {
        for wanted in way {
            let step = closest(&all_steps(&self.protocol, &self.first), wanted);
            let state = self.protocol.take(&self.first.state, step.expect("a possible step"));
            self.first = self.first.after(state);
        }
        self
    }

    /// Calls `check` for each state, until it names a fault or `limit` states were seen.
    pub fn run(
        &self,
        limit: usize,
        mut check: impl FnMut(&Protocol, &State) -> Option<String>,
    ) -> Outcome {
        let (began, number) = (Instant::now(), self.first.fingerprint());
        let mut seen = Seen::from_iter([(number, number)]);
        let mut queue = VecDeque::from([(self.first.clone(), number, 0)]);
        let mut outcome = Outcome::default();
        'search: while let Some((cluster, number, depth)) = queue.pop_front() {
            outcome.depth = depth;
            for (_, state) in (self.moves)(&self.protocol, &cluster) {
                let next = cluster.after(state);
                let code = next.fingerprint();
                match seen.entry(code) {
                    Entry::Occupied(_) => continue,
                    Entry::Vacant(place) => place.insert(number),
                };
                queue.push_back((next, code, depth + 1));
                outcome.fault =
                    check(&self.protocol, &state).map(|text| (text, self.way_to(&seen, code)));
                if outcome.fault.is_some() || seen.len() >= limit {
                    break 'search;
                }
            }
        }
        let seconds = began.elapsed().as_secs_f64();
        Outcome { states: seen.len(), seconds, is_complete: queue.is_empty(), ..outcome }
    }

    /// The steps from the first state to the one with the number `code`.
    fn way_to(&self, seen: &Seen, mut code: u64) -> Vec<Step> {
        let (mut codes, mut way, mut cluster) = (Vec::new(), Vec::new(), self.first.clone());
        while seen[&code] != code {
            codes.push(code);
            code = seen[&code];
        }
        for &code in codes.iter().rev() {
            let (step, state) = (self.moves)(&self.protocol, &cluster)
                .into_iter()
                .find(|(_, state)| cluster.after(*state).fingerprint() == code)
                .expect("the move that the search took");
            way.extend(self.arrivals(&cluster.state, &state).filter(|each| *each != step));
            way.push(step);
            cluster = cluster.after(state);
        }
        way
    }

    /// The documents that have arrived between two states.
    fn arrivals<'a>(&self, before: &'a State, after: &'a State) -> impl Iterator<Item = Step> + 'a {
        let peers = self.protocol.peers;
        (0..peers).flat_map(move |i| {
            (0..peers).filter_map(move |k| Published::held(after, i, k).arrival(before, i))
        })
    }
}
