//! What must hold in each state.

use crate::defects::Defect;
use crate::healing::Healing;
use crate::protocol::Protocol;
use crate::state::{State, Victim};

/// A check that returns the invariant that does not hold. It serves one scope and one defect.
pub fn checker() -> impl FnMut(&Protocol, &State) -> Option<String> {
    let mut healing = Healing::default();
    move |protocol, state| {
        // A planted defect counts only if it breaks the invariant that its rule is for.
        let may_lose = matches!(protocol.defect, Defect::None | Defect::Patient);
        twice(protocol, state).or_else(|| may_lose.then(|| healing.lost(protocol, state))?)
    }
}

/// No two running peers may allocate the same address, unless one could not know of its removal.
///
/// That is a peer that was removed while it ran, does not reach Coordination, and has no document
/// that names its removal. docs/recovery.md warns the operator of it. A scope without such
/// removals has no exception.
pub fn twice(protocol: &Protocol, state: &State) -> Option<String> {
    let mut owned = 0;
    for i in (0..protocol.peers).filter(|&i| state.peers[i].is_up) {
        let peer = state.original(i);
        let cannot_know = peer.victim == Victim::CutOff && !protocol.knows_its_end(peer, i);
        if cannot_know || protocol.has_stopped(peer, i) {
            continue;
        }
        let blocks = peer.documents[i].blocks;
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
