//! Tests of the rules that the simulator reaches poorly.
