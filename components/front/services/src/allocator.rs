//! Sets jemalloc as the allocator of the program and of the benches. It is set in this crate, because the crates above
//! this one are not optimised in the profile `dev`.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
