//! Hints that let the processor load memory before it is needed. They change no result.
//!
//! The state of a thousand busy regions does not fit into the processor's caches. Without hints, a poller waits for one
//! line of memory after the other, each time that it turns to another region.

use std::collections::VecDeque;

/// Bytes that the processor loads at a time.
const LINE_BYTES: usize = 64;

/// Most bytes of one value that are asked for. The processor follows a longer run by itself.
const MOST_BYTES: usize = 4 << 10;

/// How many pointers lie between an object and a part of its memory. A hint for one depth reads the pointers of the
/// depth before, so the hints are given in this order, with other work between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The object's own fields.
    Zero,
    /// The values that they point to.
    One,
    /// The values that those point to.
    Two,
    /// One step further.
    Three,
}

/// Gives hints for the objects that come next, in their order. Called before the work on each object, this takes every
/// object through all depths.
#[inline]
pub fn upcoming<T>(objects: &[T], hint: impl Fn(&T, Depth)) {
    for (depth, object) in [Depth::Three, Depth::Two, Depth::One, Depth::Zero].into_iter().zip(objects) {
        hint(object, depth);
    }
}

/// Asks for the bytes of a value.
#[inline]
pub fn value<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let bytes = size_of_val(value).min(MOST_BYTES);
    for offset in (0..bytes).step_by(LINE_BYTES) {
        line(start.wrapping_add(offset));
    }
    // The value may begin in the middle of a line.
    line(start.wrapping_add(bytes.saturating_sub(1)));
}

/// Asks for the front of a queue, and for the place of its next element.
#[inline]
pub fn ends<T>(queue: &VecDeque<T>) {
    let (front, back) = queue.as_slices();
    line(front.as_ptr().cast());
    line(if back.is_empty() { front } else { back }.as_ptr_range().end.cast());
}

#[inline]
fn line(_address: *const u8) {
    // SAFETY: the instruction is a hint. It reads nothing into the program, and faults at no address. Every x86-64 has
    // it.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        std::arch::x86_64::_mm_prefetch(_address.cast(), std::arch::x86_64::_MM_HINT_T0);
    }
    // SAFETY: the same for every 64-bit ARM.
    #[cfg(target_arch = "aarch64")]
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) _address, options(nostack, readonly, preserves_flags));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn an_object_goes_through_all_depths_before_its_turn() {
        let objects: [RefCell<Vec<Depth>>; 6] = Default::default();
        (0..5).for_each(|turn| upcoming(&objects[turn + 1..], |hints, depth| hints.borrow_mut().push(depth)));
        assert_eq!(*objects[5].borrow(), [Depth::Zero, Depth::One, Depth::Two, Depth::Three]);
    }

    #[test]
    fn hints_need_no_memory_behind_them() {
        value::<[u64]>(&[]);
        ends(&VecDeque::<u64>::new());
    }
}
