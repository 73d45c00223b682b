//! What a run is made of: its profile of faults, and the shape of its cluster.

pub(crate) mod capacities;
pub(crate) mod profile;
pub(crate) mod rules;
pub(crate) mod shape;
pub(crate) mod small_disks;
