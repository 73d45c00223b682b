//! Named places at which a test can end the process, to see what a restart makes of the disk.

/// For the macro.
#[cfg(feature = "failpoints")]
#[doc(hidden)]
pub use fail;

/// Such a place.
#[cfg(feature = "failpoints")]
#[macro_export]
macro_rules! fail_point {
    ($name:literal) => {
        $crate::failpoint::fail::fail_point!($name);
    };
}

/// Such a place, in a build without the feature `failpoints`: nothing.
#[cfg(not(feature = "failpoints"))]
#[macro_export]
macro_rules! fail_point {
    ($name:literal) => {};
}
