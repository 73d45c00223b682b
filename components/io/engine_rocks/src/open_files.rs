//! The number of files that the process may open.
//!
//! Both engines keep tables open, and connections need file descriptors too. An engine fails at the first file that it
//! cannot open. Shells and services usually set a low soft limit, 1024, and a higher hard limit that every process may
//! use.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Fewest tables that an engine keeps open; others are opened when they are read.
const FEWEST_TABLES: u64 = 64;

/// Most of them: a terabyte of full ones.
const MOST_TABLES: u64 = 64 << 10;

/// Raises the process's soft limit to the hard one, if the system lets it.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        // Where that is refused, as above a bound of macOS, the limit stays what it was.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    }
}

/// How many tables an engine keeps open: a quarter of what the process may open. There are two engines, and
/// connections.
pub(crate) fn tables() -> i32 {
    of_limit(getrlimit(Resource::Nofile).current)
}

fn of_limit(files: Option<u64>) -> i32 {
    files.map_or(MOST_TABLES, |files| (files / 4).clamp(FEWEST_TABLES, MOST_TABLES)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_engines_leave_half_of_the_files_to_others() {
        assert_eq!([Some(64), Some(1024), Some(1 << 20), None].map(of_limit), [64, 256, 65_536, 65_536]);
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_goes() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}
