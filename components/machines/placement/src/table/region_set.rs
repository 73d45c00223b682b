//! A set of regions that may be very large.

use types::RegionId;

/// Most ids in a page.
const PAGE: usize = 256;
/// A page grows by so many ids.
const GROWTH: usize = 16;

/// Ascending ids of regions, in half the memory of a tree.
#[derive(Clone, Debug, Default)]
pub(crate) struct RegionSet {
    /// No page is empty. Each one stands with its last id, so that a search reads only one page.
    pages: Vec<(RegionId, Vec<RegionId>)>,
    len: usize,
}

impl RegionSet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn contains(&self, id: RegionId) -> bool {
        self.pages.get(self.page_of(id)).is_some_and(|(_, page)| page.binary_search(&id).is_ok())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = RegionId> {
        self.pages.iter().flat_map(|(_, page)| page).copied()
    }

    /// Each id once. They begin behind the cursor, and go on at the lowest id.
    pub(crate) fn behind(&self, cursor: RegionId) -> impl Iterator<Item = RegionId> {
        let pages = self.pages[self.page_of(cursor)..].iter();
        let higher = pages.flat_map(move |(_, page)| &page[page.partition_point(|id| *id <= cursor)..]);
        higher.copied().chain(self.iter().take_while(move |id| *id <= cursor))
    }

    /// Says whether the id is new.
    pub(crate) fn insert(&mut self, id: RegionId) -> bool {
        if self.pages.is_empty() {
            self.pages.push((id, Vec::new()));
        }
        let index = self.page_of(id).min(self.pages.len() - 1);
        let (last, page) = &mut self.pages[index];
        let Err(at) = page.binary_search(&id) else { return false };
        if page.len() == PAGE {
            let lower = page[..PAGE / 2].to_vec();
            *page = page[PAGE / 2..].to_vec();
            self.pages.insert(index, (lower[PAGE / 2 - 1], lower));
            return self.insert(id);
        }
        if page.len() == page.capacity() {
            page.reserve_exact(GROWTH);
        }
        page.insert(at, id);
        *last = id.max(*last);
        self.len += 1;
        true
    }

    pub(crate) fn remove(&mut self, id: RegionId) {
        let index = self.page_of(id);
        let Some((last, page)) = self.pages.get_mut(index) else { return };
        let Ok(at) = page.binary_search(&id) else { return };
        page.remove(at);
        self.len -= 1;
        if page.capacity() >= page.len() + 4 * GROWTH {
            page.shrink_to_fit();
        }
        match page.last() {
            Some(highest) => *last = *highest,
            None => drop(self.pages.remove(index)),
        }
    }

    /// The first page that ends at the id or behind it.
    fn page_of(&self, id: RegionId) -> usize {
        self.pages.partition_point(|(last, _)| *last < id)
    }
}

impl Extend<RegionId> for RegionSet {
    fn extend<I: IntoIterator<Item = RegionId>>(&mut self, ids: I) {
        for id in ids {
            self.insert(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use types::seed::Rng;

    use super::*;

    #[test]
    fn it_agrees_with_a_tree_while_it_grows_and_shrinks() {
        let mut rng = Rng::new(1);
        let mut tree: BTreeSet<RegionId> = (0..600).map(|id| RegionId(3 * id)).collect();
        let mut set = RegionSet::default();
        set.extend(tree.iter().copied());
        for step in 0..40_000 {
            let id = RegionId(rng.below(2000));
            assert_eq!(set.contains(id), tree.contains(&id));
            if step / 10_000 % 2 == 0 && !rng.one_in(4) {
                assert_eq!(set.insert(id), tree.insert(id));
            } else {
                set.remove(id);
                tree.remove(&id);
            }
            assert_eq!(set.len(), tree.len());
            if step % 100 == 0 {
                let behind = tree.range(RegionId(id.0 + 1)..).chain(tree.range(..=id));
                assert!(set.behind(id).eq(behind.copied()) && set.iter().eq(tree.iter().copied()), "step {step}");
            }
        }
        tree.iter().for_each(|id| set.remove(*id));
        assert!(set.is_empty() && set.pages.is_empty() && set.insert(RegionId(7)));
    }
}
