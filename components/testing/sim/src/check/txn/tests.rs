//! Each checker fails for a history that breaks its rule.
