//! Host names in a program that is linked statically with glibc, as that of `make dist` is.
//!
//! `/etc/nsswitch.conf` may name plug-ins such as `resolve` or `myhostname`. They are built for the machine's own
//! glibc, and can crash a program that carries another one. So a static program uses only the two sources that glibc
//! has inside: `/etc/hosts` and DNS.

/// Must run before the first lookup, and before a second thread starts.
pub fn avoid_plugins() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        // SAFETY: both strings end with a zero, and no other thread uses the resolver yet.
        let error = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
        assert_eq!(error, 0, "glibc knows the database and its sources");
    }
}
