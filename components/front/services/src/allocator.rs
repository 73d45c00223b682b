//! The allocator of the program and of the bench. It stands here because the crates above this one are not optimised in
//! the profile `dev`.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
