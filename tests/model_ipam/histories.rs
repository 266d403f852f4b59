//! Given histories: one that a random run has found, and first steps for deep searches.

use crate::gossip::Published;
use crate::state::{Document, Victim};
use crate::steps::Step::{self, *};

/// Peer 2 returns into a life that its copy has begun, and that a second fence has ended. The claim
/// must wait until the peer has read this fence, too.
pub fn late_return() -> Vec<Step> {
    let remove = |by, victim| RemoveRunning { by, victim, fate: Victim::Watching };
    let grant = |address| Grant { from: 0, to: 2, address };
    vec![
        grant(1),
        CopyDisk(2),
        grant(2),
        remove(0, 2),
        StartCopy(2),
        remove(1, 2),
        Switch(2),
        Switch(2),
        receive(0, 2, 2),
        grant(4),
        receive(1, 0, 5),
        Claim(1),
        receive(2, 0, 5),
        remove(1, 0),
        ReadFence(0),
        Record(1),
        finish(1),
        Return(2),
    ]
}

/// Peer 1 takes over the address of peer 0, which returns and claims it.
pub fn return_after_takeover() -> Vec<Step> {
    vec![
        Crash(0),
        Remove { by: 1, victim: 0 },
        Claim(1),
        receive(2, 1, 2),
        Acknowledge { from: 2, to: 1 },
        Record(1),
        finish(1),
        Restart(0),
        Claim(0),
    ]
}

/// The same, and then peer 1 grants the address and loses its state.
pub fn grant_of_a_lost_life() -> Vec<Step> {
    let mut way = return_after_takeover();
    way.extend([Grant { from: 1, to: 2, address: 1 }, LoseState { peer: 1, from: 0 }]);
    way
}

/// Peer 1 crashes in its first record, while a grant of a removed peer is on its way.
pub fn crash_in_record() -> Vec<Step> {
    vec![
        Grant { from: 0, to: 1, address: 1 },
        Crash(0),
        Remove { by: 2, victim: 0 },
        Record(1),
        Crash(1),
    ]
}

/// Peer 1 removes peer 0 while it runs, and claims its address.
pub fn claim_of_a_running_victim() -> Vec<Step> {
    vec![RemoveRunning { by: 1, victim: 0, fate: Victim::Watching }, Claim(1)]
}

/// Peer 3 claims an address, because it has missed that peer 2 has it now.
pub fn mistaken_claim() -> Vec<Step> {
    vec![
        Grant { from: 0, to: 2, address: 1 },
        receive(2, 0, 1),
        receive(0, 2, 1),
        receive(3, 0, 2),
        Claim(3),
    ]
}

fn finish(peer: usize) -> Step {
    Finish { peer, reaches_donors: true }
}

/// `walks::closest` reads only the version of the document.
fn receive(to: usize, writer: u8, version: u8) -> Step {
    Receive {
        to,
        what: Published { writer, document: Document { version, ..Document::default() } },
    }
}
