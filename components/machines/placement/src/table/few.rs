//! A list that mostly has one item or none.

use std::fmt;
use std::ops::Deref;

/// A list that needs no allocation for one item. While a zone is lost, every region has one peer that is down and
/// pending.
#[derive(Clone, PartialEq, Eq)]
pub struct Few<T>(Items<T>);

#[derive(Clone, PartialEq, Eq)]
enum Items<T> {
    One(T),
    /// Never exactly one.
    Other(Box<[T]>),
}

impl<T> Few<T> {
    /// Removes all items.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<T> Default for Few<T> {
    fn default() -> Self {
        Self(Items::Other(Box::default()))
    }
}

impl<T> Deref for Few<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match &self.0 {
            Items::One(item) => std::slice::from_ref(item),
            Items::Other(items) => items,
        }
    }
}

impl<T> FromIterator<T> for Few<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut items = items.into_iter().peekable();
        match items.next() {
            None => Self::default(),
            Some(first) if items.peek().is_none() => Self(Items::One(first)),
            Some(first) => Self(Items::Other(std::iter::once(first).chain(items).collect())),
        }
    }
}

impl<T> From<Vec<T>> for Few<T> {
    fn from(items: Vec<T>) -> Self {
        items.into_iter().collect()
    }
}

impl<T: fmt::Debug> fmt::Debug for Few<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
