//! An ordered map of producers in shared pages, so that a copy costs little and other work can be divided.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Producer;

/// The most that a write copies while a snapshot shares the pages.
const PAGE_PRODUCERS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    /// In order, and none is empty.
    pages: Vec<Page>,
    len: usize,
}

#[derive(Clone, Debug, Default)]
struct Page {
    /// The ids in earlier pages are lower. The first page also takes ids below its own.
    from_id: i64,
    /// Boxed to keep the tree's nodes small.
    producers: Arc<BTreeMap<i64, Box<Producer>>>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, id: i64) -> Option<&Producer> {
        self.pages.get(self.page_of(id))?.producers.get(&id).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, id: i64) -> Option<&mut Producer> {
        let at = self.page_of(id);
        Arc::make_mut(&mut self.pages.get_mut(at)?.producers).get_mut(&id).map(Box::as_mut)
    }

    pub(super) fn get_or_insert(&mut self, id: i64) -> &mut Producer {
        if self.pages.is_empty() {
            self.pages = vec![Page::default()];
        }
        let mut at = self.page_of(id);
        if self.pages[at].producers.len() >= PAGE_PRODUCERS_MAX {
            self.split(at);
            at = self.page_of(id);
        }
        Arc::make_mut(&mut self.pages[at].producers).entry(id).or_insert_with(|| {
            self.len += 1;
            Box::default()
        })
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<Box<Producer>> {
        let at = self.page_of(id);
        let producers = Arc::make_mut(&mut self.pages.get_mut(at)?.producers);
        let removed = producers.remove(&id)?;
        if producers.is_empty() {
            self.pages.remove(at);
        }
        self.len -= 1;
        Some(removed)
    }

    /// Iterates in order of id, from `id` on.
    pub(super) fn iter_from(&self, id: i64) -> impl Iterator<Item = (i64, &Producer)> {
        let pages = self.pages[self.page_of(id)..].iter();
        pages.flat_map(move |page| page.producers.range(id..)).map(|(id, it)| (*id, it.as_ref()))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (i64, &mut Producer)> {
        let pages = self.pages.iter_mut();
        pages.flat_map(|page| Arc::make_mut(&mut page.producers)).map(|(id, it)| (*id, it.as_mut()))
    }

    #[inline]
    fn page_of(&self, id: i64) -> usize {
        match &self.pages[..] {
            [] | [_] => 0,
            [_, later @ ..] => later.partition_point(|page| page.from_id <= id),
        }
    }

    fn split(&mut self, at: usize) {
        let lower = Arc::make_mut(&mut self.pages[at].producers);
        let from_id = *lower.keys().nth(lower.len() / 2).expect("a page is not empty");
        let producers = Arc::new(lower.split_off(&from_id));
        self.pages.insert(at + 1, Page { from_id, producers });
    }
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.iter_from(i64::MIN).eq(other.iter_from(i64::MIN))
    }
}

impl Eq for Table {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::Random;

    #[test]
    fn behaves_like_a_map_whose_copies_share_unchanged_pages() {
        let (mut table, mut model, mut random) = (Table::default(), BTreeMap::new(), Random::new(1));
        for step in 0..6000 {
            let id = random.below(3000) as i64 - 1500;
            table.get_or_insert(id).last_timestamp = step;
            model.insert(id, step);
            for id in (id..id + 600).take_while(|_| step % 1000 == 0) {
                assert_eq!(table.remove(id).map(|it| it.last_timestamp), model.remove(&id));
            }
        }
        let copy = table.clone();
        table.get_mut(*model.keys().next().unwrap()).unwrap().last_timestamp = -7;
        assert_eq!(table.pages.iter().filter(|it| Arc::strong_count(&it.producers) == 1).count(), 1);
        assert!(copy.pages.len() > 8 && copy.len() == model.len());
        assert!(copy.iter_from(i64::MIN).map(|(id, it)| (id, it.last_timestamp)).eq(model));
    }
}
