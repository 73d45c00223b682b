//! The way from the generated clients and servers to tonic.
//!
//! tonic's code is generic over the messages, so the compiler makes a copy for each method. With a hundred methods,
//! that takes minutes. Here all unary calls pass tonic as bytes, and share one copy. The few streams keep their types.

mod calling;
mod codec;
mod serving;

pub(crate) use self::calling::{Client, client};
pub(crate) use self::serving::{Call, Reply, Server, server};

/// How a call ends.
pub(crate) type Answer<A> = Result<tonic::Response<A>, tonic::Status>;

type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
