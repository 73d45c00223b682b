//! Writes a file of bbolt (etcd's storage engine) as a stream. Each bucket is a B+ tree, which is built from the leaves
//! up, so only the open node of each level is in memory.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};

use super::layout::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, VERSION, checksum,
};

pub const PAGE_BYTES: usize = 4096;
/// The target size of a node. With only one page for each node, values of a few kilobytes would leave much of each page
/// empty. etcd splits a large node when it changes it.
const NODE_BYTES: usize = 8 * PAGE_BYTES;
/// The number of the first data page. The two meta pages come before it.
const FIRST_PAGE: u64 = 2;
/// The page number that says that the file has no free list. etcd then finds the free pages by itself.
const NO_FREE_LIST: u64 = u64::MAX;

/// The root page and the number of pages, which the meta pages at the start of the file must name. They are known only
/// at the end, so a caller that streams the file needs a first pass that only counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    root: u64,
    pub pages: u64,
}

impl Extent {
    /// Returns the two meta pages, which are the start of the file.
    pub fn meta_pages(self) -> Vec<u8> {
        let mut out = Vec::new();
        for page in 0..FIRST_PAGE {
            put_header(&mut out, page, META, 0, 0);
            let start = out.len();
            [MAGIC, VERSION, PAGE_BYTES as u32, 0].into_iter().for_each(|field| out.put_u32_le(field));
            [self.root, 0, NO_FREE_LIST, self.pages, page].into_iter().for_each(|field| out.put_u64_le(field));
            out.put_u64_le(checksum(&out[start..]));
            out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
        }
        out
    }
}

fn put_header(out: &mut Vec<u8>, page: u64, kind: u16, elements: usize, further_pages: usize) {
    out.put_u64_le(page);
    out.put_u16_le(kind);
    out.put_u16_le(elements as u16);
    out.put_u32_le(further_pages as u32);
}

/// An entry of a node. In a leaf it is a key-value pair, and in a branch a child page with its first key.
struct Element {
    key: Bytes,
    value: Bytes,
    child: u64,
}

impl Element {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value.len()
    }
}

#[derive(Default)]
struct Node {
    elements: Vec<Element>,
    bytes: usize,
}

/// Builds the pages of a file. The caller adds one bucket after the other, and the pairs of each in key order.
#[derive(Default)]
pub struct Writer {
    /// The finished pages, without the meta pages. The caller drains this buffer.
    pub out: Vec<u8>,
    written_pages: u64,
    /// The open nodes, from the leaf up.
    levels: Vec<Node>,
    /// The root page of each finished bucket.
    buckets: BTreeMap<&'static str, u64>,
    flags: u32,
}

impl Writer {
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.add(0, Element { key: key.into(), value: value.into(), child: 0 });
    }

    /// Ends a bucket, which consists of the pairs that were put since the last call.
    pub fn end_bucket(&mut self, name: &'static str) {
        let root = self.end_tree();
        self.buckets.insert(name, root);
    }

    /// Writes the root bucket, which lists all other buckets, and returns what the meta pages need.
    pub fn finish(&mut self) -> Extent {
        self.flags = IS_BUCKET;
        for (name, root) in std::mem::take(&mut self.buckets) {
            let mut value = root.to_le_bytes().to_vec();
            value.resize(BUCKET_BYTES, 0);
            self.put(name, value);
        }
        let root = self.end_tree();
        Extent { root, pages: FIRST_PAGE + self.written_pages }
    }

    fn add(&mut self, level: usize, element: Element) {
        if self.levels.len() == level {
            self.levels.push(Node::default());
        }
        let node = &mut self.levels[level];
        node.bytes += element.bytes();
        node.elements.push(element);
        // bbolt requires at least two children in each branch. So a full branch leaves two for the next one, which may
        // be the last.
        let least = if level == 0 { 1 } else { 2 };
        if HEADER_BYTES + node.bytes > NODE_BYTES && node.elements.len() >= 2 * least {
            let kept = node.elements.split_off(node.elements.len() - least);
            let full = std::mem::replace(node, Node { bytes: kept.iter().map(Element::bytes).sum(), elements: kept });
            let link = self.write(level, &full.elements);
            self.add(level + 1, link);
        }
    }

    /// Writes the open nodes, and returns the root page.
    fn end_tree(&mut self) -> u64 {
        let mut level = 0;
        loop {
            let node = self.levels.get_mut(level).map(std::mem::take).unwrap_or_default();
            let link = self.write(level, &node.elements);
            level += 1;
            if level >= self.levels.len() {
                self.levels.clear();
                return link.child;
            }
            self.add(level, link);
        }
    }

    /// Writes a node, and returns the element that links to it from its parent.
    fn write(&mut self, level: usize, elements: &[Element]) -> Element {
        let page = FIRST_PAGE + self.written_pages;
        let pages = (HEADER_BYTES + elements.iter().map(Element::bytes).sum::<usize>()).div_ceil(PAGE_BYTES);
        let out = &mut self.out;
        let end = out.len() + pages * PAGE_BYTES;
        put_header(out, page, if level == 0 { LEAF } else { BRANCH }, elements.len(), pages - 1);
        // The data follow all elements, and each offset counts from its own element.
        let mut offset = elements.len() * ELEMENT_BYTES;
        for Element { key, value, child } in elements {
            if level == 0 {
                out.put_u32_le(self.flags);
                [offset, key.len(), value.len()].into_iter().for_each(|field| out.put_u32_le(field as u32));
            } else {
                [offset, key.len()].into_iter().for_each(|field| out.put_u32_le(field as u32));
                out.put_u64_le(*child);
            }
            offset = offset + key.len() + value.len() - ELEMENT_BYTES;
        }
        for Element { key, value, .. } in elements {
            out.put_slice(key);
            out.put_slice(value);
        }
        out.resize(end, 0);
        self.written_pages += pages as u64;
        let key = elements.first().map(|first| first.key.clone()).unwrap_or_default();
        Element { key, value: Bytes::new(), child: page }
    }
}
