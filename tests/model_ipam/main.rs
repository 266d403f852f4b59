//! Visits the states that the takeover protocol can reach in a small cluster, breadth first.
//!
//! `make model` runs it, and README.md describes it. It uses the standard library only.

mod claims;
mod decisions;
mod defects;
mod documents;
mod fingerprint;
mod gossip;
mod healing;
mod histories;
mod holdings;
mod invariants;
mod lives;
mod protocol;
mod reduction;
mod releases;
mod scope;
mod scopes;
mod search;
mod state;
mod steps;
mod walks;

use defects::Defect;
use fingerprint::fingerprint;
use protocol::Protocol;
use reduction::{Moves, all_moves, necessary_moves};
use scope::Scope;
use search::{Outcome, Search};
use state::State;
use std::collections::HashSet;
use std::process::ExitCode;
use steps::Step;

/// A search without a cap must end before this many states.
const MOST: usize = 10_000_000;
/// Random histories in each scope, without and with the large scopes.
const WALKS: [usize; 2] = [20_000, 500_000];

fn explore(scope: Scope, start: &[Step], defect: Defect, limit: usize) -> Outcome {
    Search::new(scope, defect, necessary_moves).after(start).run(limit, invariants::checker())
}

/// Returns whether the search reaches the same results with and without the reduction.
fn is_reduced_correctly(scope: Scope) -> bool {
    let [(all, expected), (reduced, found)] = [all_moves as Moves, necessary_moves].map(|moves| {
        let (mut results, mut check) = (HashSet::new(), invariants::checker());
        let outcome = Search::new(scope, Defect::None, moves).run(MOST, |protocol, state| {
            results.insert(result(protocol, *state));
            check(protocol, state)
        });
        (outcome, results)
    });
    if let Some((text, way)) = &all.fault {
        println!("FAILED: {text}\n    {way:?}");
    }
    let is_same = all.is_complete && found == expected;
    println!(
        "{}reduction of {scope}: {} instead of {} states, {} of {} results",
        if is_same { "" } else { "FAILED: " },
        reduced.states,
        all.states,
        found.len(),
        expected.len()
    );
    is_same
}

/// The fingerprint of a state without the parts that silent arrivals change.
fn result(protocol: &Protocol, mut state: State) -> u64 {
    for (i, peer) in state.peers[..protocol.peers].iter_mut().enumerate() {
        let (own, ended) = (peer.documents[i], protocol.ended(peer, i));
        (peer.documents, peer.ended) = Default::default();
        (peer.documents[i], peer.ended[i]) = (own, if peer.is_up { ended } else { 0 });
    }
    fingerprint(&state, &[])
}

/// Returns whether a search has found a fault, as it must.
fn finds(title: &str, Outcome { states, seconds, fault, .. }: Outcome) -> bool {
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
fn holds(scope: Scope, start: &[Step], cap: Option<usize>) -> bool {
    let Outcome { states, depth, seconds, is_complete, fault } =
        explore(scope, start, Defect::None, cap.unwrap_or(MOST));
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

/// Returns whether the invariants hold in `count` random histories.
fn holds_in_walks(scope: Scope, count: usize) -> bool {
    let Outcome { states, seconds, fault, .. } = walks::walk(scope, Defect::None, count);
    match &fault {
        Some((text, way)) => println!("FAILED: {scope}: {text}\n    {way:?}"),
        None => println!("{scope}: {count} random histories, {states} steps, {seconds:.1} s"),
    }
    fault.is_none()
}

/// Returns whether this history has a fault only if the claimant does not wait.
fn is_late_return_safe() -> bool {
    let [fault, control] = [Defect::None, Defect::Impatient]
        .map(|defect| walks::replay(scopes::WALKED[2], defect, &histories::late_return()));
    let is_safe = fault.is_none() && control.is_some();
    let verdict = if is_safe { "" } else { "FAILED: " };
    println!("{verdict}fault of a late return: {fault:?}; without the wait: {control:?}");
    is_safe
}

fn main() -> ExitCode {
    let millions = std::env::args().nth(1);
    let cap =
        millions.map(|text| (text.parse::<f64>().expect("millions of states") * 1e6) as usize);
    let mut is_sound = is_late_return_safe();
    for &scope in scopes::COMPARED {
        is_sound &= is_reduced_correctly(scope);
    }
    for &(defect, scope) in scopes::PLANTED {
        is_sound &=
            finds(&format!("without one rule ({defect:?})"), explore(scope, &[], defect, MOST));
    }
    for &(defect, scope, start) in scopes::DEEP {
        let title = format!("after {} given steps, without one rule ({defect:?})", start().len());
        is_sound &= finds(&title, explore(scope, &start(), defect, MOST));
        is_sound &= holds(scope, &start(), None);
    }
    for &(scope, start) in scopes::KNOWN_LIMITS {
        is_sound &=
            finds("known limit of the protocol", explore(scope, &start(), Defect::None, MOST));
    }
    for &scope in scopes::COMPLETE {
        is_sound &= holds(scope, &[], None);
    }
    for &scope in if cap.is_some() { scopes::LARGE } else { &[] } {
        is_sound &= holds(scope, &[], cap);
    }
    for &defect in scopes::FOUND_BY_WALKS {
        let outcome = walks::walk(scopes::WALKED[0], defect, WALKS[0]);
        is_sound &= finds(&format!("random histories without one rule ({defect:?})"), outcome);
    }
    for &scope in scopes::WALKED {
        is_sound &= holds_in_walks(scope, WALKS[usize::from(cap.is_some())]);
    }
    ExitCode::from(u8::from(!is_sound))
}
