//! The takeover of addresses (docs/adr/0018-takeover.md) as an executable specification.
//!
//! A peer acts on the documents that have reached it. A document may arrive late, from a third peer, or never, so a
//! partition is a history in which nothing arrives. Time, address families and block sizes do not exist here: an
//! address is a bit.
//!
//! After a loss of Coordination the operator keeps two rules of docs/operations.md. A removed peer starts only when its
//! fence is back. A peer in a later life runs until it has registered again.
//!
//! A copy of a disk may start at any later time. It meets the original, and both run until the operator stops the copy.
//! In the meantime the other peers reach one of the two, in any order.

/// Peers in the model at most; a smaller scope leaves the last ones out.
pub const PEERS: usize = 4;
/// The place of a copied disk, or of the machine that the other peers do not reach. Its scope must leave it free.
const ASIDE: usize = PEERS - 1;
/// Open grants of one peer at most.
const GRANTS: usize = 3;

pub type Addresses = u8;
type Epochs = [u8; PEERS];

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
}

/// One peer: its process, and the documents that it holds. Its own is among them.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Peer {
    pub is_up: bool,
    pub documents: [Document; PEERS],
    /// The ended lives that any received document has named. They are stored, so an old document does not undo them.
    pub ended: Epochs,
    /// Which life of each peer has acknowledged the current claim, plus one; 0: none.
    pub acknowledged: Epochs,
    /// What no acknowledgement has taken out of the claim.
    pub free: Addresses,
}

/// What Coordination says of a peer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Record {
    /// The fence: lives before this one are over.
    pub epoch: u8,
    /// The registered life, plus one; 0: none.
    pub registered: u8,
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
    pub peers: [Peer; PEERS],
    pub records: [Record; PEERS],
    /// The latest fence of each peer, also after Coordination has lost it.
    pub removed: Epochs,
    pub image: Image,
    /// How often each of these may still happen.
    pub grants: u8,
    pub crashes: u8,
    pub removals: u8,
    pub claims: u8,
    pub lost_states: u8,
    pub lost_records: u8,
    pub copies: u8,
}

impl State {
    /// The machine that has the pods of a peer.
    pub fn original(&self, i: usize) -> &Peer {
        &self.peers[if self.image == Image::Reached(i as u8) { ASIDE } else { i }]
    }

    /// Do two machines run with the name of this peer?
    fn collides(&self, i: usize) -> bool {
        self.image == Image::Refused(i as u8) || self.image == Image::Reached(i as u8)
    }
}

/// How large the model is: how many peers and addresses there are, and how often something may happen.
#[derive(Clone, Copy)]
pub struct Scope {
    pub peers: usize,
    pub addresses: u32,
    pub grants: u8,
    pub crashes: u8,
    pub removals: u8,
    pub claims: u8,
    pub lost_states: u8,
    pub lost_records: u8,
    pub copies: u8,
}

/// A rule that the protocol needs. `None` is the protocol itself; the others leave one rule out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Defect {
    None,
    /// A claimant does not wait for peers that are unreachable.
    Hasty,
    /// A peer lists a grant again when an old document shows it.
    Twice,
    /// A removed peer keeps its space when it returns.
    Revenant,
    /// A removed peer takes space without having registered its return.
    Unregistered,
    /// A peer lists what a removed peer granted to it.
    Legacy,
    /// Two peers that claim the same address both take it.
    Rivals,
    /// A peer that has lost its state continues with the version of its document that it gets back.
    Trusting,
    /// A claimant does not read the fences again, so it misses that Coordination has lost its records.
    Unconfirmed,
    /// Two machines with one name continue to change their documents.
    Restless,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Crash(usize),
    Restart(usize),
    Receive { to: usize, writer: usize, from: usize },
    Grant { from: usize, to: usize, address: Addresses },
    Remove { by: usize, victim: usize },
    Claim(usize),
    Acknowledge { from: usize, to: usize },
    Complete(usize),
    /// The peer starts without files, and gets its document from another one.
    LoseState { peer: usize, from: usize },
    LoseRecords,
    Register(usize),
    WriteAgain { by: usize, victim: usize },
    CopyDisk(usize),
    StartCopy(usize),
    /// The other peers lose one of two machines with this name, and reach the other one.
    Switch(usize),
    StopCopy(usize),
}

pub struct Protocol {
    pub peers: usize,
    pub universe: Addresses,
    pub defect: Defect,
}

impl Protocol {
    /// Peer 0 owns everything, and all peers know that.
    pub fn start(&self, scope: Scope) -> State {
        let Scope {
            grants,
            crashes,
            removals,
            claims,
            lost_states,
            lost_records,
            copies,
            ..
        } = scope;
        let mut state = State {
            grants,
            crashes,
            removals,
            claims,
            lost_states,
            lost_records,
            copies,
            ..State::default()
        };
        for record in &mut state.records[..self.peers] {
            record.registered = 1;
        }
        for peer in &mut state.peers[..self.peers] {
            peer.is_up = true;
            peer.documents[0].blocks = self.universe;
        }
        state
    }

    /// All that may happen next.
    pub fn steps(&self, state: &State, found: &mut Vec<Step>) {
        found.clear();
        let is_in_first_life = |i: usize| state.peers[i].documents[i].epoch == 0;
        let is_running = |i: usize| state.peers[i].is_up || is_in_first_life(i) || !self.lives(state, i);
        // Without a fence or a later life, the records hold nothing that a step depends on.
        let matters = state.records.iter().any(|record| record.epoch > 0 || record.registered > 1);
        if state.lost_records > 0 && matters && (0..self.peers).all(is_running) {
            found.push(Step::LoseRecords);
        }
        for i in 0..self.peers {
            let peer = &state.peers[i];
            if !peer.is_up {
                if self.lives(state, i) || state.records[i].epoch >= state.removed[i] {
                    found.push(Step::Restart(i));
                }
                continue;
            }
            if state.copies > 0 {
                found.push(Step::CopyDisk(i));
            } else if state.image == Image::Stored(i as u8) {
                found.push(Step::StartCopy(i));
            } else if state.collides(i) {
                found.extend([Step::Switch(i), Step::StopCopy(i)]);
            }
            if self.stands_still(state, i) {
                (0..self.peers).filter(|&k| k != i).for_each(|k| self.arrivals(state, i, k, found));
                continue;
            }
            if state.records[i].registered == 0 && self.defect != Defect::Unregistered {
                found.push(Step::Register(i));
            }
            let is_known = is_in_first_life(i) || state.records[i].registered > 0;
            if state.crashes > 0 && !state.collides(i) && (is_known || self.defect == Defect::Unregistered) {
                found.push(Step::Crash(i));
            }
            for k in (0..self.peers).filter(|&k| k != i) {
                self.arrivals(state, i, k, found);
                if state.lost_states > 0 && state.peers[k].is_up && state.records[i].registered > 0 {
                    found.push(Step::LoseState { peer: i, from: k });
                }
                if self.ended(peer, k) > state.records[k].epoch {
                    found.push(Step::WriteAgain { by: i, victim: k });
                }
                if !state.peers[k].is_up && self.can_remove(state, i, k) {
                    found.push(Step::Remove { by: i, victim: k });
                }
                if self.can_acknowledge(state, k, i) {
                    found.push(Step::Acknowledge { from: k, to: i });
                }
                if state.grants > 0 && self.counts(peer, k) {
                    for address in bits(peer.documents[i].blocks) {
                        found.push(Step::Grant {
                            from: i,
                            to: k,
                            address,
                        });
                    }
                }
            }
            if state.claims > 0 && peer.documents[i].claim == 0 && self.unowned(peer, i) != 0 {
                found.push(Step::Claim(i));
            }
            if peer.documents[i].claim != 0 && self.is_acknowledged(state, i) {
                found.push(Step::Complete(i));
            }
        }
    }

    pub fn take(&self, before: &State, step: Step) -> State {
        let mut state = *before;
        match step {
            Step::Crash(i) => {
                state.crashes -= 1;
                state.peers[i].is_up = false;
                state.peers[i].acknowledged = Epochs::default();
                state.peers[i].free = 0;
            }
            Step::Restart(i) => self.restart(&mut state, i),
            Step::Receive { to, writer, from } => {
                let (peer, document) = (&mut state.peers[to], before.peers[from].documents[writer]);
                peer.documents[writer] = document;
                peer.ended = std::array::from_fn(|k| peer.ended[k].max(document.ended[k]));
                if !self.stands_still(before, to) {
                    self.settle(&mut state.peers[to], to);
                }
            }
            Step::Grant { from, to, address } => {
                state.grants -= 1;
                let epoch = state.peers[from].documents[to].epoch;
                write(&mut state.peers[from], from, |own| {
                    own.blocks &= !address;
                    own.made += 1;
                    let place = own
                        .grants
                        .iter_mut()
                        .find(|grant| grant.number == 0)
                        .expect("room for a grant");
                    *place = Grant {
                        number: own.made,
                        address,
                        to: to as u8,
                        epoch,
                    };
                });
            }
            Step::Remove { by, victim } => {
                if self.lives(&state, victim) {
                    state.removals -= 1;
                    let epoch = state.peers[victim].documents[victim].epoch + 1;
                    state.removed[victim] = epoch;
                }
                let epoch = state.removed[victim];
                state.records[victim] = Record { epoch, registered: 0 };
                write(&mut state.peers[by], by, |own| own.ended[victim] = epoch);
                self.settle(&mut state.peers[by], by);
            }
            Step::Claim(i) => {
                state.claims -= 1;
                let claim = self.unowned(&state.peers[i], i);
                self.begin_claim(&mut state.peers[i], i, claim);
            }
            Step::Acknowledge { from, to } => self.acknowledge(&mut state, from, to),
            Step::Complete(i) => {
                let gained = state.peers[i].free & !self.owned(&state.peers[i], i, PEERS);
                self.end_claim(&mut state.peers[i], i, gained);
            }
            Step::LoseState { peer, from } => self.lose_state(&mut state, peer, from),
            Step::LoseRecords => {
                state.lost_records -= 1;
                state.records = Default::default();
            }
            Step::Register(i) => self.register(&mut state, i),
            Step::WriteAgain { by, victim } => {
                state.records[victim].epoch = self.ended(&state.peers[by], victim);
                // A peer watches its fence, and a claim waits long enough for its answer.
                if state.peers[victim].is_up {
                    self.register(&mut state, victim);
                }
            }
            Step::CopyDisk(i) => {
                state.copies -= 1;
                state.peers[ASIDE] = Peer { acknowledged: Epochs::default(), free: 0, ..before.peers[i] };
                state.image = Image::Stored(i as u8);
            }
            Step::StartCopy(i) => {
                state.peers.swap(i, ASIDE);
                self.restart(&mut state, i);
                state.peers.swap(i, ASIDE);
                state.image = Image::Refused(i as u8);
            }
            Step::Switch(i) => switch(&mut state, i),
            Step::StopCopy(i) => self.stop_copy(&mut state, i),
        }
        state
    }

    /// A peer changes no document and acknowledges no claim while another machine has its name.
    fn stands_still(&self, state: &State, i: usize) -> bool {
        state.collides(i) && self.defect != Defect::Restless
    }

    /// The original continues. Its claim begins again, because the document of the copy may have replaced it.
    fn stop_copy(&self, state: &mut State, i: usize) {
        if state.image == Image::Reached(i as u8) {
            switch(state, i);
        }
        (state.image, state.peers[ASIDE]) = (Image::None, Peer::default());
        let peer = &mut state.peers[i];
        if peer.documents[i].claim != 0 {
            self.begin_claim(peer, i, peer.documents[i].claim);
        }
        self.settle(peer, i);
    }

    /// Documents that `i` may receive of `writer`: from it, or from a peer that holds an older one.
    fn arrivals(&self, state: &State, i: usize, writer: usize, found: &mut Vec<Step>) {
        let held = state.peers[i].documents[writer].version;
        for from in (0..self.peers).filter(|&k| k != i && state.peers[k].is_up) {
            let version = state.peers[from].documents[writer].version;
            let is_offered = (0..from)
                .any(|k| k != i && state.peers[k].is_up && state.peers[k].documents[writer].version == version);
            if version > held && !is_offered {
                found.push(Step::Receive { to: i, writer, from });
            }
        }
    }

    /// Is there a life of the peer that no fence has ended?
    pub fn lives(&self, state: &State, i: usize) -> bool {
        state.peers[i].documents[i].epoch >= state.removed[i]
    }

    /// Does a removal say anything new, in Coordination or to the peer that is told to?
    fn can_remove(&self, state: &State, by: usize, victim: usize) -> bool {
        if self.lives(state, victim) {
            return state.removals > 0;
        }
        self.ended(&state.peers[by], victim) < state.removed[victim]
    }

    /// Lives of `k` before this one are over, as far as the peer knows.
    fn ended(&self, peer: &Peer, k: usize) -> u8 {
        peer.documents[..self.peers]
            .iter()
            .map(|document| document.ended[k])
            .fold(peer.ended[k], u8::max)
    }

    /// Does the document of `k` count, or is its life over?
    fn counts(&self, peer: &Peer, k: usize) -> bool {
        peer.documents[k].epoch >= self.ended(peer, k)
    }

    /// What belongs to living peers, as far as the peer knows; `but` one.
    fn owned(&self, peer: &Peer, i: usize, but: usize) -> Addresses {
        let mut found = 0;
        for k in (0..self.peers).filter(|&k| k != but && (k == i || self.counts(peer, k))) {
            found |= peer.documents[k].blocks;
            for grant in peer.documents[k].grants.iter().filter(|grant| grant.number > 0) {
                if grant.epoch >= self.ended(peer, grant.to as usize) {
                    found |= grant.address;
                }
            }
        }
        found
    }

    /// What no living peer owns or claims.
    pub fn unowned(&self, peer: &Peer, i: usize) -> Addresses {
        self.universe & !self.owned(peer, i, PEERS) & !self.claimed(peer, i)
    }

    /// What other living peers claim.
    fn claimed(&self, peer: &Peer, i: usize) -> Addresses {
        (0..self.peers)
            .filter(|&k| k != i && self.counts(peer, k))
            .fold(0, |found, k| found | peer.documents[k].claim)
    }

    /// Brings the own document up to date: lists what was granted, drops grants that have arrived.
    fn settle(&self, peer: &mut Peer, i: usize) {
        let seen = *peer;
        let own = seen.documents[i];
        let mut next = own;
        let busy = self.claimed(&seen, i);
        for k in (0..self.peers).filter(|&k| k != i) {
            let donor = &seen.documents[k];
            if self.defect != Defect::Legacy && !self.counts(&seen, k) {
                continue;
            }
            let mut grants = donor.grants;
            grants.sort_by_key(|grant| grant.number);
            for grant in grants.iter().filter(|grant| grant.number > 0) {
                let place = (donor.epoch, grant.number);
                let is_known = own.received[k] >= place && self.defect != Defect::Twice;
                if grant.to as usize != i || grant.epoch != own.epoch || is_known {
                    continue;
                }
                if grant.address & busy != 0 {
                    break;
                }
                next.blocks |= grant.address;
                next.received[k] = next.received[k].max(place);
            }
        }
        for grant in next.grants.iter_mut().filter(|grant| grant.number > 0) {
            let to = grant.to as usize;
            let has_arrived = seen.documents[to].received[i] >= (own.epoch, grant.number);
            if has_arrived || grant.epoch < self.ended(&seen, to) {
                *grant = Grant::default();
            }
        }
        next.grants.sort_by_key(|grant| grant.number);
        if next != own {
            write(peer, i, |document| *document = next);
        }
        if own.claim != 0 && (0..self.peers).any(|k| self.ended(peer, k) > own.ended[k]) {
            // The peers that have acknowledged it did not know this.
            self.begin_claim(peer, i, own.claim);
        }
    }

    /// A peer reads its record before anything else. If it was removed, its next life begins without space.
    fn restart(&self, state: &mut State, i: usize) {
        let record = state.records[i];
        let peer = &mut state.peers[i];
        peer.is_up = true;
        let own = peer.documents[i];
        if record.epoch > own.epoch && self.defect != Defect::Revenant {
            write(peer, i, |next| {
                *next = Document {
                    version: own.version,
                    epoch: record.epoch,
                    received: own.received,
                    claims: own.claims,
                    ended: own.ended,
                    ..Document::default()
                };
                next.ended[i] = record.epoch;
            });
        } else if own.claim != 0 {
            self.end_claim(peer, i, 0);
        }
        self.register(state, i);
        self.settle(&mut state.peers[i], i);
    }

    fn register(&self, state: &mut State, i: usize) {
        if self.defect != Defect::Unregistered {
            let record = &mut state.records[i];
            record.registered = record.registered.max(state.peers[i].documents[i].epoch + 1);
        }
    }

    /// The peer forgets all documents, and begins a life after the registered one. The real peer keeps the addresses of
    /// its pods. It cannot have granted those, and the model has no pods.
    fn lose_state(&self, state: &mut State, i: usize, from: usize) {
        state.lost_states -= 1;
        let (lost, restored) = (state.peers[i].documents[i], state.peers[from].documents[i]);
        let mut peer = Peer { is_up: true, ..Peer::default() };
        peer.documents[0].blocks = self.universe;
        let mut own = Document { epoch: state.records[i].registered, ..Document::default() };
        own.ended[i] = own.epoch;
        if self.defect == Defect::Trusting {
            own = Document { claim: 0, ..restored };
        }
        peer.documents[i] = Document { version: lost.version + 1, claims: lost.claims, ..own };
        state.peers[i] = peer;
        self.register(state, i);
    }

    /// Is `k` asked by `i`, and has it seen what for?
    pub fn can_acknowledge(&self, state: &State, k: usize, i: usize) -> bool {
        let (peer, claimant) = (&state.peers[k], &state.peers[i]);
        let (seen, asked) = (&peer.documents[i], &claimant.documents[i]);
        k != i
            && peer.is_up
            && !self.stands_still(state, k)
            && asked.claim != 0
            && seen.claim != 0
            && seen.claims == asked.claims
            && claimant.acknowledged[k] <= peer.documents[k].epoch
    }

    /// `from` names what belongs to living peers; the claimant `to` leaves that alone.
    fn acknowledge(&self, state: &mut State, from: usize, to: usize) {
        let mut taken = self.owned(&state.peers[from], from, to);
        if self.defect != Defect::Rivals {
            if from < to {
                taken |= state.peers[from].free;
            } else {
                state.peers[from].free &= !state.peers[to].free;
            }
        }
        state.peers[to].free &= !taken;
        state.peers[to].acknowledged[from] = state.peers[from].documents[from].epoch + 1;
    }

    /// Has every living peer acknowledged the claim, and every removed one that is back?
    pub fn is_acknowledged(&self, state: &State, i: usize) -> bool {
        let peer = &state.peers[i];
        (0..self.peers).filter(|&k| k != i).all(|k| {
            let ended = self.ended(peer, k);
            let is_living = peer.documents[k].epoch >= ended;
            let needed = peer.documents[k].epoch.max(ended);
            let record = state.records[k];
            let is_back = ended > 0 && record.registered > ended;
            let is_asked = (is_living && self.defect != Defect::Hasty) || is_back;
            let is_confirmed = record.epoch >= ended || self.defect == Defect::Unconfirmed;
            is_confirmed && (!is_asked || peer.acknowledged[k] > needed)
        })
    }

    /// Begins to collect acknowledgements. The document names the ended lives, so each peer that answers knows them.
    fn begin_claim(&self, peer: &mut Peer, i: usize, claim: Addresses) {
        let mut ended = Epochs::default();
        for k in 0..self.peers {
            ended[k] = self.ended(peer, k);
        }
        write(peer, i, |own| {
            own.claim = claim;
            own.claims += 1;
            own.ended = ended;
        });
        peer.free = claim;
        peer.acknowledged = Epochs::default();
    }

    /// A claim is over. `gained` is the claimant's now.
    fn end_claim(&self, peer: &mut Peer, i: usize, gained: Addresses) {
        write(peer, i, |own| {
            own.blocks |= gained;
            own.claim = 0;
        });
        peer.free = 0;
        peer.acknowledged = Epochs::default();
        self.settle(peer, i);
    }
}

/// Exchanges the two machines with one name. Gossip publishes the document of the reached one as the newest version.
fn switch(state: &mut State, i: usize) {
    let newest = state.peers.iter().map(|peer| peer.documents[i].version).max().unwrap_or(0);
    state.peers.swap(i, ASIDE);
    state.peers[i].documents[i].version = newest + 1;
    let is_reached = state.image == Image::Reached(i as u8);
    state.image = if is_reached { Image::Refused(i as u8) } else { Image::Reached(i as u8) };
}

fn write(peer: &mut Peer, i: usize, change: impl FnOnce(&mut Document)) {
    let own = &mut peer.documents[i];
    change(own);
    own.version += 1;
}

pub fn bits(addresses: Addresses) -> impl Iterator<Item = Addresses> {
    (0..8).map(|n| 1 << n).filter(move |bit| addresses & bit != 0)
}
