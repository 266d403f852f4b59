//! Histories that a random run has found. After a change of the model, it follows other ones.

use crate::gossip::Published;
use crate::state::{Document, Victim};
use crate::steps::Step::{self, *};

/// Peer 2 returns into a life that its copy has begun, and that a second fence has ended. The claim
/// must wait until the peer has read this fence, too.
pub fn late_return() -> Vec<Step> {
    let remove = |by, victim| RemoveRunning { by, victim, fate: Victim::Watching };
    let grant = |address| Grant { from: 0, to: 2, address };
    let receive = |to, writer, version| Receive {
        to,
        what: Published { writer, document: Document { version, ..Document::default() } },
    };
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
        Complete(1),
        Return(2),
    ]
}
