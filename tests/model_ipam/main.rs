//! Visits the states that the takeover protocol can reach in a small cluster, breadth first.
//!
//! `make model` runs it, and README.md describes it. It uses the standard library only.

mod claims;
mod documents;
mod fingerprint;
mod invariants;
mod lives;
mod protocol;
mod scopes;
mod state;
mod steps;

use fingerprint::{fingerprint, Plain};
use protocol::Protocol;
use scopes::{Defect, Scope};
use state::State;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use std::process::ExitCode;
use std::time::Instant;
use steps::Step;

/// One state of so many is brought to rest, to see that no address is lost.
const CALM_EVERY: u64 = 16;
/// The search of a large scope ends after this many states, unless the caller names a number.
const CAP: usize = 1_500_000;
/// All other searches must end before this many states.
const MOST: usize = 10_000_000;

/// For each state that was seen: the one before it. The first state has itself.
type Seen = HashMap<u64, u64, BuildHasherDefault<Plain>>;

#[derive(Default)]
struct Outcome {
    states: usize,
    depth: u32,
    seconds: f64,
    is_complete: bool,
    /// What is wrong, and the steps that lead there.
    fault: Option<(String, Vec<Step>)>,
}

fn explore(scope: Scope, defect: Defect, limit: usize) -> Outcome {
    let protocol =
        Protocol { peers: scope.peers.into(), universe: (1 << scope.addresses) - 1, defect };
    let began = Instant::now();
    let first = protocol.start(scope);
    let number = fingerprint(&first);
    let mut seen = Seen::from_iter([(number, number)]);
    let mut queue = VecDeque::from([(first, number, 0)]);
    let (mut outcome, mut steps) = (Outcome::default(), Vec::new());
    'search: while seen.len() <= limit {
        let (state, number, depth) = match queue.pop_front() {
            Some(next) => next,
            None => {
                outcome.is_complete = true;
                break;
            }
        };
        outcome.depth = depth;
        protocol.steps(&state, &mut steps);
        for &step in &steps {
            let next = protocol.take(&state, step);
            let code = fingerprint(&next);
            match seen.entry(code) {
                Entry::Occupied(_) => continue,
                Entry::Vacant(place) => place.insert(number),
            };
            let mut fault = invariants::twice(&protocol, &next);
            if fault.is_none() && code % CALM_EVERY == 0 {
                fault = invariants::lost(&protocol, &next);
            }
            if let Some(text) = fault {
                outcome.fault = Some((text, way_to(&protocol, first, &seen, code)));
                break 'search;
            }
            queue.push_back((next, code, depth + 1));
        }
    }
    Outcome { states: seen.len(), seconds: began.elapsed().as_secs_f64(), ..outcome }
}

/// The steps from the first state to the one with the number `code`.
fn way_to(protocol: &Protocol, mut state: State, seen: &Seen, mut code: u64) -> Vec<Step> {
    let (mut codes, mut steps, mut way) = (Vec::new(), Vec::new(), Vec::new());
    while seen[&code] != code {
        codes.push(code);
        code = seen[&code];
    }
    for &code in codes.iter().rev() {
        protocol.steps(&state, &mut steps);
        let leads_there = |step: &&Step| fingerprint(&protocol.take(&state, **step)) == code;
        let step = *steps.iter().find(leads_there).expect("the step that the search took");
        state = protocol.take(&state, step);
        way.push(step);
    }
    way
}

/// Returns whether the search finds a fault, as it must.
fn finds(title: &str, scope: Scope, defect: Defect) -> bool {
    let Outcome { states, seconds, fault, .. } = explore(scope, defect, MOST);
    match &fault {
        Some((text, way)) => println!(
            "{title}: {text} after {} steps, {states} states, {seconds:.1} s\n    {way:?}",
            way.len()
        ),
        None => println!("FAILED: {title}: nothing found in {states} states"),
    }
    fault.is_some()
}

/// Returns whether the invariants hold. Without a `cap`, the search must also visit all states.
fn holds(scope: Scope, cap: Option<usize>) -> bool {
    let Outcome { states, depth, seconds, is_complete, fault } =
        explore(scope, Defect::None, cap.unwrap_or(MOST));
    let extent = if is_complete { "all of them" } else { "not all" };
    println!("{scope}: {states} states ({extent}), depth {depth}, {seconds:.1} s");
    if let Some((text, way)) = fault {
        println!("FAILED: {text}");
        way.iter().for_each(|step| println!("    {step:?}"));
        return false;
    }
    if !is_complete && cap.is_none() {
        println!("FAILED: this scope must be complete");
        return false;
    }
    true
}

fn main() -> ExitCode {
    let millions = std::env::args().nth(1);
    let cap =
        millions.map(|text| (text.parse::<f64>().expect("millions of states") * 1e6) as usize);
    let mut is_sound = true;
    for &(defect, scope) in scopes::PLANTED {
        is_sound &= finds(&format!("without one rule ({defect:?})"), scope, defect);
    }
    is_sound &= finds("known limit of the protocol", scopes::KNOWN_LIMIT, Defect::None);
    for &scope in scopes::COMPLETE {
        is_sound &= holds(scope, None);
    }
    let optional = if cap.is_some() { scopes::OPTIONAL } else { &[] };
    for &scope in scopes::LARGE.iter().chain(optional) {
        is_sound &= holds(scope, Some(cap.unwrap_or(CAP)));
    }
    ExitCode::from(u8::from(!is_sound))
}
