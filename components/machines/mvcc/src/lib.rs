//! Transactions at a region's leader.
