//! A number of 64 bits for each state. The search takes states with the same number as equal.
//!
//! It packs the large parts by hand, which is faster than the derived hash. The patterns name
//! all fields, so the compiler rejects a new field that is missing here.

use crate::gossip::Published;
use crate::state::{
    ASIDE, Document, Grant, Image, PEERS, Peer, Record, Recording, Round, Stamp, State,
};
use std::hash::{Hash, Hasher};

/// Equal for states that differ in nothing that a step depends on. Of versions and of the numbers
/// of claims only the order matters, and of a stamp only whether Coordination still has it.
pub fn fingerprint(state: &State, published: &[Published]) -> u64 {
    let State { peers, records, removed, begun, image, sent, granted, stamp: _, has_lost, left } =
        state;
    let age = |k: usize, stamp: Stamp| u8::from(stamp != 0) << u8::from(stamp != records[k].stamp);
    let mut sent = *sent;
    // For each writer, each number that occurs is one bit.
    let (mut versions, mut claims) = ([0; PEERS], [0; PEERS]);
    for peer in peers {
        for (writer, document) in peer.documents.iter().enumerate() {
            versions[writer] |= bit(document.version);
            claims[writer] |= bit(document.claims);
        }
    }
    for each in published {
        versions[usize::from(each.writer)] |= bit(each.document.version);
        claims[usize::from(each.writer)] |= bit(each.document.claims);
    }
    for message in sent.iter().flatten() {
        claims[message.to as usize] |= bit(message.number);
    }
    for message in sent.iter_mut().flatten() {
        message.number = rank(claims[message.to as usize], message.number);
    }
    let mut sum = Folded(0);
    let of =
        |k: usize, each: &Document| of_document(each, versions[k], claims[k], age(k, each.stamp));
    let copy = match *image {
        Image::None => None,
        Image::Stored(i) | Image::Refused(i) | Image::Reached(i) => Some((i.into(), &peers[ASIDE])),
    };
    for (i, peer) in peers[..left.peers.into()].iter().enumerate().chain(copy) {
        let Peer { is_up, victim, documents, ended, is_bound, is_former, round, recording } = peer;
        let Round { acknowledged, free, stamps, is_decided, awaited } = round;
        let Recording { stamp, offers, is_final, has_read, confirmed } = recording;
        for (writer, document) in documents[..left.peers.into()].iter().enumerate() {
            sum.write_u64(of(writer, document));
        }
        let flags = [is_bound, is_former, is_decided, is_final, has_read, has_lost];
        let flags = flags.iter().fold(0, |found, &&flag| found << 1 | u8::from(flag));
        let matches = std::array::from_fn(|k| age(k, stamps[k]) & 1);
        sum.write_u64(join([flags, *awaited, *confirmed, age(i, *stamp)], matches));
        sum.write_u64(join(offers.map(|each| each.0), offers.map(|each| each.1)));
        sum.write_u64(join(*ended, *acknowledged));
        sum.write_u64(join([*is_up as u8, *victim as u8, *free, *granted], *removed));
    }
    for each in published {
        sum.write_u8(each.writer);
        sum.write_u64(of(each.writer.into(), &each.document));
    }
    for &Record { epoch, registered, stamp, holdings } in records {
        sum.write_u64(join([epoch, registered, stamp.min(1), holdings], [0; 4]));
    }
    (u32::from_le_bytes(*begun), image, sent, left).hash(&mut sum);
    sum.finish()
}

fn of_document(document: &Document, all_versions: u64, all_claims: u64, age: u8) -> u64 {
    let Document { version, epoch, blocks, grants, made, received, claim, claims, ended, stamp: _ } =
        *document;
    let [first, second, third] =
        grants.map(|Grant { number, address, to, epoch }| [number, address, to, epoch]);
    let words = [
        join([rank(all_versions, version), rank(all_claims, claims), epoch, blocks], ended),
        join([made, claim, age, 0], first),
        join(second, third),
        join(received.map(|each| each.0), received.map(|each| each.1)),
    ];
    words.into_iter().fold(0, fold)
}

fn join(low: [u8; 4], high: [u8; 4]) -> u64 {
    u64::from(u32::from_le_bytes(low)) | u64::from(u32::from_le_bytes(high)) << 32
}

fn bit(number: u8) -> u64 {
    1_u64.checked_shl(number.into()).expect("a number below 64")
}

/// How many of the numbers in `all` are lower.
fn rank(all: u64, number: u8) -> u8 {
    (all & (bit(number) - 1)).count_ones() as u8
}

/// Multiplies 64 bits into 128 and folds them. That is several times as fast as the standard
/// library's hasher.
fn fold(sum: u64, word: u64) -> u64 {
    let product = u128::from(sum ^ word ^ 0x9e37_79b9_7f4a_7c15) * 0xa076_1d64_78bd_642f;
    (product >> 64) as u64 ^ product as u64 ^ sum.rotate_left(23)
}

struct Folded(u64);

impl Hasher for Folded {
    fn finish(&self) -> u64 {
        fold(self.0, 0)
    }
    fn write(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= 8, "at most one word at a time");
        self.write_u64(bytes.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte)));
    }
    fn write_u64(&mut self, word: u64) {
        self.0 = fold(self.0, word);
    }
}

/// Keys are hashes already.
#[derive(Default)]
pub struct Plain(u64);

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
