//! The documents on their way. Each version that a peer has published may reach each other peer at
//! any later time, or never. A peer ignores a version that is older than the one it holds.

use crate::fingerprint::fingerprint;
use crate::state::{Document, Image, State};
use crate::steps::Step;
use std::fmt;

/// One version of the document of a peer.
#[derive(Clone, Copy, PartialEq)]
pub struct Published {
    pub writer: u8,
    pub document: Document,
}

impl fmt::Debug for Published {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        write!(out, "version {} of peer {}", self.document.version, self.writer)
    }
}

/// The peers, and the versions that one of them may still accept.
#[derive(Clone)]
pub struct Cluster {
    pub state: State,
    /// Sorted by writer and version.
    pub published: Vec<Published>,
}

impl Cluster {
    pub fn fingerprint(&self) -> u64 {
        fingerprint(&self.state, &self.published)
    }

    /// The cluster after a step that has led to `state`.
    pub fn after(&self, state: State) -> Cluster {
        let peers = usize::from(state.left.peers);
        let may_forget = state.left.lost_states > 0 || state.image != Image::None;
        let mut published = self.published.clone();
        for writer in 0..peers {
            let document = state.peers[writer].documents[writer];
            if document.version != self.state.peers[writer].documents[writer].version {
                published.push(Published { writer: writer as u8, document });
            }
        }
        published.retain(|each| may_forget || (0..peers).any(|to| each.is_new(&state, to)));
        published.sort_by_key(|each| each.writer);
        Cluster { state, published }
    }
}

impl Published {
    /// The version that the peer `holder` has of the document of `writer`.
    pub fn held(state: &State, holder: usize, writer: usize) -> Published {
        Published { writer: writer as u8, document: state.peers[holder].documents[writer] }
    }

    /// The step in which this version reaches a peer. None: the peer would ignore it.
    pub fn arrival(self, state: &State, to: usize) -> Option<Step> {
        self.is_new(state, to).then(|| Step::Receive { to, what: self })
    }

    fn is_new(&self, state: &State, to: usize) -> bool {
        let writer = usize::from(self.writer);
        to != writer && self.document.version > state.peers[to].documents[writer].version
    }
}
