//! Why a request was slow, who causes the load, and what takes the space.

mod du;
mod slow;
mod top;
