//! One state of the cluster. Time, address families and block sizes do not exist here: an address
//! is a bit.

use crate::scope::Scope;

/// Peers in the model at most; a smaller scope leaves the last ones out.
pub const PEERS: usize = 4;
/// The place of a copied disk, or of the machine that the other peers do not reach.
pub const ASIDE: usize = PEERS;
/// Open grants of one peer at most.
const GRANTS: usize = 3;
/// Acknowledgements in the network at most.
const MESSAGES: usize = 3;

/// A stamp that no holdings have.
pub const UNMATCHED: Stamp = u8::MAX;

/// Names one write of holdings, and never repeats. 0: none.
pub type Stamp = u8;
pub type Addresses = u8;
pub type Epochs = [u8; PEERS];

/// An address on its way to one life of a peer. `number` 0: no grant.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Grant {
    pub number: u8,
    pub address: Addresses,
    pub to: u8,
    pub epoch: u8,
}

/// What one peer has written. It is durable before others see it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Document {
    pub version: u8,
    /// Which life of the peer wrote it.
    pub epoch: u8,
    pub blocks: Addresses,
    pub grants: [Grant; GRANTS],
    /// Grants that this life has made.
    pub made: u8,
    /// For each donor: its life, and the last of its grants that the writer has listed.
    pub received: [(u8, u8); PEERS],
    /// What the writer claims now, and how many claims it has made.
    pub claim: Addresses,
    pub claims: u8,
    /// For each peer: its lives before this one are over.
    pub ended: Epochs,
    /// The last record that this life has finished.
    pub stamp: Stamp,
}

impl Document {
    /// Takes a grant from the life `epoch` of `donor`.
    pub fn list(&mut self, donor: usize, epoch: u8, grant: Grant) {
        self.blocks |= grant.address;
        self.received[donor] = self.received[donor].max((epoch, grant.number));
    }

    /// Its blocks, its open grants and its claim.
    pub fn named(&self) -> Addresses {
        self.grants.iter().fold(self.blocks | self.claim, |found, grant| found | grant.address)
    }
}

/// A record that a process has begun. `stamp` 0: none.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Recording {
    pub stamp: Stamp,
    /// For each donor: its life, and the last of its grants that the write contained.
    pub offers: [(u8, u8); PEERS],
    /// The write came after the claim had begun and had waited. So the read may end that claim.
    pub is_final: bool,
    pub has_read: bool,
    /// One bit for each donor whose life the read has confirmed.
    pub confirmed: u8,
}

/// What a process knows of its current claim.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Round {
    /// Which life of each peer has acknowledged the claim, plus one; 0: none.
    pub acknowledged: Epochs,
    /// What no acknowledgement and no holdings have taken out of the claim.
    pub free: Addresses,
    /// The stamps of the documents that the claim was made outside of.
    pub stamps: [Stamp; PEERS],
    /// A read of Coordination has found an answer for each peer.
    pub is_decided: bool,
    /// One bit for each peer that may answer after that read. Only `Defect::Belated` sets one.
    pub awaited: u8,
}

/// The answer to a claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Acknowledgement {
    pub from: u8,
    pub to: u8,
    /// The claim that it answers, as `Document::claims` counts them.
    pub number: u8,
    /// The life that answers.
    pub epoch: u8,
    /// The parts of the claim that the claimant must leave out.
    pub owned: Addresses,
}

/// Whether the current life of a peer was removed while it ran.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub enum Victim {
    #[default]
    No,
    /// It was removed, and it watches its fence in Coordination.
    Watching,
    /// It was removed, and it does not reach Coordination.
    CutOff,
}

/// One peer: its process, and the documents that it holds. Its own is among them.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Peer {
    pub is_up: bool,
    pub victim: Victim,
    pub documents: [Document; PEERS],
    /// The ended lives that any received document has named. They are stored, so an old document
    /// does not undo them.
    pub ended: Epochs,
    /// This life has begun a record, so it lists grants only in records. It is stored.
    pub is_bound: bool,
    /// It runs release 0.4.0, which knows no holdings.
    pub is_former: bool,
    pub round: Round,
    pub recording: Recording,
}

/// What Coordination says of a peer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Record {
    /// The fence: lives before this one are over.
    pub epoch: u8,
    /// The registered life, plus one; 0: none.
    pub registered: u8,
    /// The holdings of the registered life. `stamp` 0: none.
    pub stamp: Stamp,
    pub holdings: Addresses,
}

/// What has become of the copy of a peer's disk.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub enum Image {
    #[default]
    None,
    Stored(u8),
    /// Both machines run, and the other peers reach the original.
    Refused(u8),
    /// Both machines run, and the other peers reach the copy.
    Reached(u8),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct State {
    pub peers: [Peer; PEERS + 1],
    pub records: [Record; PEERS],
    /// The latest fence of each peer, also after Coordination has lost it.
    pub removed: Epochs,
    /// The latest life that each peer has registered, also after Coordination has lost it.
    pub begun: Epochs,
    pub image: Image,
    /// The network. A message stays here, so it may arrive at any later time, often, or never.
    pub sent: [Option<Acknowledgement>; MESSAGES],
    /// The addresses that were ever granted.
    pub granted: Addresses,
    /// The last stamp that any peer has used.
    pub stamp: Stamp,
    /// Coordination has lost its records. Only `Defect::Reachable` sets it.
    pub has_lost: bool,
    /// How often each event may still happen.
    pub left: Scope,
}

impl State {
    /// The machine that has the pods of a peer.
    pub fn original(&self, i: usize) -> &Peer {
        &self.peers[if self.image == Image::Reached(i as u8) { ASIDE } else { i }]
    }

    /// Do two machines run with the name of this peer?
    pub fn collides(&self, i: usize) -> bool {
        self.image == Image::Refused(i as u8) || self.image == Image::Reached(i as u8)
    }
}

pub fn write(peer: &mut Peer, i: usize, change: impl FnOnce(&mut Document)) {
    let own = &mut peer.documents[i];
    change(own);
    own.version += 1;
}

pub fn bits(addresses: Addresses) -> impl Iterator<Item = Addresses> {
    (0..8).map(|n| 1 << n).filter(move |bit| addresses & bit != 0)
}
