//! Follows random histories in scopes that are too large for the search.
//!
//! Each history gives each kind of step its own weight, so some histories have slow documents and
//! others have late faults (Groce et al., "Swarm Testing", 2012).

use crate::defects::Defect;
use crate::gossip::Cluster;
use crate::invariants;
use crate::protocol::Protocol;
use crate::reduction::all_steps;
use crate::scope::Scope;
use crate::search::Outcome;
use crate::steps::Step;
use std::mem::{Discriminant, discriminant};
use std::time::Instant;

/// Messages may repeat without end, so a history is cut off after this many steps.
const LONGEST: usize = 80;

/// SplitMix64 (Steele, Lea and Flood, 2014), and the weights of one history.
struct Dice {
    seed: u64,
    weights: Vec<(Discriminant<Step>, u64)>,
}

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.seed ^ self.seed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % limit
    }

    fn weight(&mut self, step: &Step) -> u64 {
        let kind = discriminant(step);
        if let Some(&(_, weight)) = self.weights.iter().find(|(known, _)| *known == kind) {
            return weight;
        }
        let weight = 1 << self.below(7);
        self.weights.push((kind, weight));
        weight
    }

    fn choose(&mut self, steps: &[Step]) -> Option<Step> {
        let total: u64 = steps.iter().map(|step| self.weight(step)).sum();
        let (goal, mut sum) = (self.below(total.max(1)), 0);
        steps.iter().copied().find(|step| {
            sum += self.weight(step);
            sum > goal
        })
    }
}

/// Follows `count` histories, or fewer if an invariant fails. `Outcome::states` counts the steps,
/// so a state may count often. Each call follows the same histories.
pub fn walk(scope: Scope, defect: Defect, count: usize) -> Outcome {
    let (began, protocol) = (Instant::now(), Protocol::new(scope, defect));
    let first = Cluster { state: protocol.start(scope), published: Vec::new() };
    let (mut outcome, mut dice) = (Outcome::default(), Dice { seed: 0, weights: Vec::new() });
    for _ in 0..count {
        dice.weights.clear();
        let (way, fault) = follow(&protocol, &first, |steps| dice.choose(steps));
        outcome.states += way.len();
        outcome.depth = outcome.depth.max(way.len() as u32);
        if let Some(text) = fault {
            outcome.fault = Some(shorten(&protocol, &first, text, way));
            break;
        }
    }
    Outcome { seconds: began.elapsed().as_secs_f64(), ..outcome }
}

/// Follows the possible steps of a history. Returns the invariant that does not hold.
pub fn replay(scope: Scope, defect: Defect, way: &[Step]) -> Option<String> {
    let (protocol, mut rest) = (Protocol::new(scope, defect), way.iter());
    let first = Cluster { state: protocol.start(scope), published: Vec::new() };
    follow(&protocol, &first, |steps| rest.find_map(|wanted| closest(steps, wanted))).1
}

/// Takes the steps that `choose` selects. Only the last state is checked for lost space.
fn follow(
    protocol: &Protocol,
    first: &Cluster,
    mut choose: impl FnMut(&[Step]) -> Option<Step>,
) -> (Vec<Step>, Option<String>) {
    let (mut cluster, mut way) = (first.clone(), Vec::new());
    while way.len() < LONGEST && invariants::twice(protocol, &cluster.state).is_none() {
        match choose(&all_steps(protocol, &cluster)) {
            Some(step) => {
                cluster = cluster.after(protocol.take(&cluster.state, step));
                way.push(step);
            }
            None => break,
        }
    }
    (way, invariants::checker()(protocol, &cluster.state))
}

/// Leaves out each step that the fault does not need.
fn shorten(
    protocol: &Protocol,
    first: &Cluster,
    text: String,
    way: Vec<Step>,
) -> (String, Vec<Step>) {
    for left_out in (0..way.len()).rev() {
        let mut rest = way[..left_out].iter().chain(&way[left_out + 1..]);
        let replay = |steps: &[Step]| rest.find_map(|wanted| closest(steps, wanted));
        if let (shorter, Some(text)) = follow(protocol, first, replay) {
            return shorten(protocol, first, text, shorter);
        }
    }
    (text, way)
}

/// The possible step that is most like `wanted`. A shorter history has fewer versions of documents.
pub fn closest(steps: &[Step], wanted: &Step) -> Option<Step> {
    steps.iter().rev().copied().find(|step| match (step, wanted) {
        (Step::Receive { to, what }, Step::Receive { to: receiver, what: old }) => {
            (to, what.writer) == (receiver, old.writer)
                && what.document.version <= old.document.version
        }
        _ => step == wanted,
    })
}
