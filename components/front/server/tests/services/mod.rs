//! A store's services over sockets: raw calls, transactions, the batch stream, health and status. One program, so that
//! the engines are linked once.

mod batch;
mod health;
mod hostile;
mod oracle;
mod raw;
mod refusals;
mod split;
mod status;
mod support;
mod transactions;
