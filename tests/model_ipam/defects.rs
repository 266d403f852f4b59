//! The rules that the search leaves out as a test.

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
    /// A claimant does not read the fences again, so it misses that Coordination has lost its
    /// records.
    Unconfirmed,
    /// Two machines with one name continue to change their documents.
    Restless,
    /// A claimant counts the acknowledgement of an earlier claim.
    Stale,
    /// A claimant does not wait until a removed peer that runs has read its fence.
    Impatient,
    /// A removed peer without Coordination ignores a document that names its removal.
    Deaf,
    /// A claimant counts the answer of a new life, although its claim does not end the former one.
    Unnamed,
    /// A claimant counts the answer of a life, although Coordination has a later one.
    Outlived,
    /// A claimant waits for all peers, whatever their holdings say. This only loses space.
    Patient,
    /// A bound peer lists a grant without a record.
    Unrecorded,
    /// A bound peer lists a grant without a check of the donor's life.
    Unchecked,
    /// A bound peer checks the donor's life before it writes its holdings.
    Early,
    /// A bound peer lists the grant of a life that is not registered.
    Unreachable,
    /// The same, but only if the donor runs, and the peer has a document of its current life.
    Reachable,
    /// A peer that has crashed in its first record relies on Coordination to know that it is bound.
    Forgetful,
    /// A claimant does not record.
    Unannounced,
    /// A claimant trusts the document of a silent peer, whatever its stamp.
    Credulous,
    /// A claimant compares the stamps with the documents that it holds at the end of the claim.
    Recent,
    /// A claim that begins again trusts a document that names some of its addresses.
    Overlapping,
    /// Holdings leave out open grants.
    Partial,
    /// A claimant counts the holdings of another life.
    Foreign,
    /// A claimant counts an acknowledgement that arrives after its read of the holdings.
    Belated,
    /// A peer that drops its claim at a start keeps its stamp.
    Abandoned,
}
