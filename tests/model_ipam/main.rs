//! Visits every state that the takeover protocol can reach in a small cluster, breadth first.
//!
//! `make model` runs it. It uses the standard library only. The same exploration in Python visited 2,000 states a
//! second, too few for a scope that finds anything.

mod protocol;

use protocol::{Defect, Protocol, Scope, State, Step, PEERS};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::process::ExitCode;
use std::time::Instant;

/// One state of so many is brought to rest, to see that no address is lost.
const CALM_EVERY: u64 = 16;

/// For each state that was seen: the one before it, and the step between them.
type Seen = HashMap<u64, (u64, Option<Step>), BuildHasherDefault<Plain>>;

struct Outcome {
    states: usize,
    depth: u32,
    seconds: f64,
    is_complete: bool,
    /// What is wrong, and the shortest way there.
    fault: Option<(String, Vec<Step>)>,
}

fn explore(scope: Scope, defect: Defect, limit: usize) -> Outcome {
    let protocol = Protocol {
        peers: scope.peers,
        universe: (1 << scope.addresses) - 1,
        defect,
    };
    let began = Instant::now();
    let first = protocol.start(scope);
    let mut seen = Seen::default();
    let mut queue = VecDeque::from([(first, 0)]);
    seen.insert(fingerprint(&first), (0, None));
    let (mut depth, mut steps) = (0, Vec::new());
    while let Some((state, at)) = queue.pop_front() {
        depth = at;
        if seen.len() > limit {
            let seconds = began.elapsed().as_secs_f64();
            return Outcome {
                states: seen.len(),
                depth,
                seconds,
                is_complete: false,
                fault: None,
            };
        }
        let number = fingerprint(&state);
        protocol.steps(&state, &mut steps);
        for &step in &steps {
            let next = protocol.take(&state, step);
            let code = fingerprint(&next);
            match seen.entry(code) {
                Entry::Occupied(_) => continue,
                Entry::Vacant(place) => place.insert((number, Some(step))),
            };
            let fault = twice(&next, scope.peers).or_else(|| {
                if code % CALM_EVERY == 0 {
                    lost(&protocol, &next)
                } else {
                    None
                }
            });
            if let Some(text) = fault {
                let seconds = began.elapsed().as_secs_f64();
                let fault = Some((text, way_to(&seen, code)));
                return Outcome {
                    states: seen.len(),
                    depth: at + 1,
                    seconds,
                    is_complete: true,
                    fault,
                };
            }
            queue.push_back((next, at + 1));
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    Outcome {
        states: seen.len(),
        depth,
        seconds,
        is_complete: true,
        fault: None,
    }
}

fn way_to(seen: &Seen, mut code: u64) -> Vec<Step> {
    let mut steps = Vec::new();
    while let Some(&(before, Some(step))) = seen.get(&code) {
        steps.push(step);
        code = before;
    }
    steps.reverse();
    steps
}

/// No address may be given by two peers that run.
fn twice(state: &State, peers: usize) -> Option<String> {
    let mut owned = 0;
    for i in (0..peers).filter(|&i| state.peers[i].is_up) {
        let blocks = state.original(i).documents[i].blocks;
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
    (state.removals, state.claims) = (u8::MAX, u8::MAX);
    let (mut steps, mut taken) = (Vec::new(), 0);
    loop {
        protocol.steps(&state, &mut steps);
        // Documents first, then acknowledgements, then new claims: no peer is slow any more.
        let next = steps.iter().filter(|step| rank(step) > 0).max_by_key(|step| rank(step));
        let owned = up
            .iter()
            .fold(0, |found, &i| found | state.peers[i].documents[i].blocks);
        match next {
            Some(&step) if taken < 100 => state = protocol.take(&state, step),
            _ if owned == protocol.universe => return None,
            _ => return Some(format!("address {:b} has no owner", protocol.universe & !owned)),
        }
        taken += 1;
    }
}

fn rank(step: &Step) -> u8 {
    match step {
        Step::StopCopy(_) => 7,
        Step::Register(_) | Step::WriteAgain { .. } => 6,
        Step::Remove { .. } => 5,
        Step::Receive { .. } => 4,
        Step::Complete(_) => 3,
        Step::Acknowledge { .. } => 2,
        Step::Claim(_) => 1,
        _ => 0,
    }
}

/// Equal for states that differ in nothing that a step depends on: of versions and counts only the order matters.
fn fingerprint(state: &State) -> u64 {
    let mut plain = *state;
    for writer in 0..PEERS {
        for field in [0, 1] {
            let read = |peer: usize| {
                let document = &state.peers[peer].documents[writer];
                if field == 0 {
                    document.version
                } else {
                    document.claims
                }
            };
            for peer in 0..PEERS {
                let own = read(peer);
                let below = (0..PEERS)
                    .filter(|&other| read(other) < own && (0..other).all(|k| read(k) != read(other)))
                    .count() as u8;
                let document = &mut plain.peers[peer].documents[writer];
                *(if field == 0 {
                    &mut document.version
                } else {
                    &mut document.claims
                }) = below;
            }
        }
    }
    let mut hasher = Folded::default();
    plain.hash(&mut hasher);
    hasher.finish()
}

/// Multiplies 64 bits at a time into 128 and folds them: several times as fast as the standard library's hasher.
#[derive(Default)]
struct Folded {
    sum: u64,
    word: u64,
    bits: u32,
}

impl Folded {
    fn fold(&mut self) {
        let product = u128::from(self.sum ^ self.word ^ 0x9e37_79b9_7f4a_7c15) * 0xa076_1d64_78bd_642f;
        self.sum = (product >> 64) as u64 ^ product as u64 ^ self.sum.rotate_left(23);
        (self.word, self.bits) = (0, 0);
    }
}

impl Hasher for Folded {
    fn finish(&self) -> u64 {
        let mut last = Folded {
            sum: self.sum,
            word: self.word,
            bits: self.bits,
        };
        last.fold();
        last.fold();
        last.sum
    }
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u8(byte);
        }
    }
    fn write_u8(&mut self, byte: u8) {
        self.word |= u64::from(byte) << self.bits;
        self.bits += 8;
        if self.bits == 64 {
            self.fold();
        }
    }
}

/// Keys are hashes already.
#[derive(Default)]
struct Plain(u64);

impl Hasher for Plain {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, _: &[u8]) {
        unreachable!("only whole numbers are hashed")
    }
    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

fn main() -> ExitCode {
    let millions = std::env::args()
        .nth(1)
        .map_or(1.5, |text| text.parse().expect("millions of states, as a number"));
    let limit = (millions * 1e6_f64) as usize;
    let mut has_failed = false;
    let tiny = Scope {
        peers: 3,
        addresses: 1,
        grants: 1,
        crashes: 1,
        removals: 1,
        claims: 1,
        lost_states: 0,
        lost_records: 0,
        copies: 0,
    };
    let small = Scope { grants: 3, crashes: 2, removals: 2, claims: 2, ..tiny };
    let without_state = Scope { lost_states: 1, ..tiny };
    let without_records = Scope { lost_records: 1, ..tiny };
    let with_copy = Scope { copies: 1, ..tiny };
    for (defect, scope) in [
        (Defect::Hasty, small),
        (Defect::Twice, small),
        (Defect::Revenant, small),
        (Defect::Unregistered, small),
        (Defect::Legacy, small),
        (Defect::Rivals, small),
        (Defect::Trusting, without_state),
        (Defect::Unconfirmed, Scope { crashes: 2, removals: 2, claims: 1, ..without_records }),
        (Defect::Restless, with_copy),
    ] {
        let outcome = explore(scope, defect, limit);
        match outcome.fault {
            Some((text, way)) => println!(
                "without one rule ({defect:?}): {text} after {} steps, {} states, {:.1} s\n    {way:?}",
                way.len(),
                outcome.states,
                outcome.seconds
            ),
            None => {
                println!(
                    "without one rule ({defect:?}): nothing found in {} states",
                    outcome.states
                );
                has_failed = true;
            }
        }
    }
    for scope in [
        tiny,
        Scope { grants: 2, ..tiny },
        Scope { crashes: 0, removals: 0, claims: 2, ..without_state },
        without_records,
        Scope { crashes: 0, removals: 0, ..with_copy },
        Scope { grants: 0, ..with_copy },
        with_copy,
        small,
        Scope { addresses: 2, grants: 2, lost_states: 1, lost_records: 1, ..small },
        Scope { peers: 4, crashes: 3, removals: 3, claims: 3, ..small },
    ] {
        let outcome = explore(scope, Defect::None, limit);
        println!(
            "{} peers, {} addresses, {} grants, {} crashes, {} removals, {} claims, \
             {} lost states, {} losses of Coordination, {} copied disks: {} states, depth {}{}, {:.1} s",
            scope.peers,
            scope.addresses,
            scope.grants,
            scope.crashes,
            scope.removals,
            scope.claims,
            scope.lost_states,
            scope.lost_records,
            scope.copies,
            outcome.states,
            outcome.depth,
            if outcome.is_complete { ", all of them" } else { "" },
            outcome.seconds
        );
        if let Some((text, way)) = outcome.fault {
            println!("FAILED: {text}");
            for step in way {
                println!("    {step:?}");
            }
            has_failed = true;
        }
    }
    ExitCode::from(u8::from(has_failed))
}
