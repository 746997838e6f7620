//! A side's list of claims, and its transfer in pages. Most lists fit the first statement.

use std::sync::Arc;

use leasehold_raft_core::state::{Claim, Claims, fnv1a_64};

/// The most claims that a statement offers. The sender drops those that its datagram has no room for.
const PAGE_MAX: usize = 128;

const IS_LATE: u64 = 1;
const IS_CLOSED: u64 = 2;
const FLAG_BITS: u32 = 2;

/// A claim, and what its side says of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) claim: Claim,
    /// A separate cluster had it first.
    pub(super) is_late: bool,
    pub(super) is_closed: bool,
}

/// All claims of a side in ascending order, each with its flags in the lowest bits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClaimList {
    digest: u64,
    items: Arc<[u64]>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimPage {
    /// Of the whole list.
    pub digest: u64,
    pub total: usize,
    /// The place of the first item in the list.
    pub from: usize,
    pub items: Vec<u64>,
}

/// How much of which list a director has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    pub digest: u64,
    pub count: usize,
}

/// Collects another side's list.
#[derive(Debug, Default)]
pub(super) struct ClaimReceiver {
    /// The latest list that has arrived whole.
    complete: Option<ClaimList>,
    /// The beginning of a newer list, with that list's digest.
    partial: Option<(u64, Vec<u64>)>,
}

impl ClaimList {
    pub(super) fn new(claims: &Claims, foreign: &Claims, closed: &Claims) -> Self {
        let encode = |claim: &Claim| {
            let flag = |set: &Claims, flag| if set.contains(claim) { flag } else { 0 };
            claim.0 << FLAG_BITS | flag(foreign, IS_LATE) | flag(closed, IS_CLOSED)
        };
        let items: Arc<[u64]> = claims.iter().map(encode).collect();
        Self { digest: fnv1a_64(items.iter().flat_map(|item| item.to_le_bytes())), items }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Listed> {
        self.items.iter().map(decode)
    }

    pub(super) fn find(&self, claim: Claim) -> Option<Listed> {
        let found = self.items.binary_search_by_key(&claim, |item| decode(item).claim);
        found.ok().map(|nth| decode(&self.items[nth]))
    }

    /// Whether the side has no claims, or only such as it has added later and must leave to others.
    pub(super) fn has_nothing_of_its_own(&self) -> bool {
        self.iter().all(|item| item.is_late && item.is_closed)
    }

    /// The page that a director with this `receipt` needs next.
    pub(super) fn page_after(&self, receipt: Receipt) -> ClaimPage {
        let from = if receipt.digest == self.digest { receipt.count } else { 0 };
        let items = self.items.iter().skip(from).take(PAGE_MAX).copied().collect();
        ClaimPage { digest: self.digest, total: self.items.len(), from, items }
    }
}

fn decode(item: &u64) -> Listed {
    let is_late = item & IS_LATE != 0;
    let is_closed = item & IS_CLOSED != 0;
    Listed { claim: Claim(item >> FLAG_BITS), is_late, is_closed }
}

impl ClaimReceiver {
    /// Returns whether the page has brought an unfinished list further. A list that equals `own` needs
    /// no transfer.
    pub(super) fn handle_page(&mut self, page: &ClaimPage, own: &ClaimList) -> bool {
        let known = self.complete.iter().chain([own]).find(|list| list.digest == page.digest);
        if let Some(list) = known.cloned() {
            *self = Self { complete: Some(list), partial: None };
            return false;
        }
        self.partial.take_if(|(digest, _)| *digest != page.digest);
        let (_, items) = self.partial.get_or_insert((page.digest, Vec::new()));
        if page.from != items.len() {
            return false;
        }
        items.extend(&page.items);
        if items.len() < page.total {
            return !page.items.is_empty();
        }
        let list = ClaimList { digest: page.digest, items: items.as_slice().into() };
        *self = Self { complete: Some(list), partial: None };
        false
    }

    pub(super) fn list(&self) -> Option<&ClaimList> {
        self.complete.as_ref()
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.partial.is_some()
    }

    pub(super) fn receipt(&self) -> Receipt {
        match (&self.partial, &self.complete) {
            (Some((digest, items)), _) => Receipt { digest: *digest, count: items.len() },
            (None, Some(list)) => Receipt { digest: list.digest, count: list.items.len() },
            (None, None) => Receipt::default(),
        }
    }
}
