//! The changes that the profile `balance` makes while stores join.

use crate::chance::Dice;

/// What happens while the stores join. Stores are given by their nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scene {
    /// A store that is dead for a while, and not yet lost.
    pub(crate) dead: Option<usize>,
    /// A store whose disk other programs fill, and up to how many percent.
    pub(crate) crowded: Option<(usize, u64)>,
    /// Whether all first stores become slow. The stores that join are quick, and must take work from them (B7).
    pub(crate) is_overloaded: bool,
}

impl Scene {
    pub(crate) fn draw(stores: usize, dice: &mut Dice) -> Self {
        let dead = dice.one_in(2).then(|| dice.place(stores));
        // At a ratio of 0.95, a disk at 92 % takes replicas, and a disk at 99 % sheds them.
        let percent = *dice.pick(&[None, Some(92), Some(92), Some(99), Some(100), Some(100)]);
        Self { dead, crowded: percent.map(|percent| (dice.place(stores), percent)), is_overloaded: dice.one_in(3) }
    }

    pub(crate) fn low_space_ratio(self) -> &'static str {
        match self.crowded {
            None => "0.8",
            // A disk that stays full would shed all of its replicas, and have no region left to lead.
            Some((_, 100)) => "1",
            Some(_) => "0.95",
        }
    }
}
