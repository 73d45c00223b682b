//! How messages enter and leave tonic's buffers. Neither way copies a message a second time.

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{DecodeBuf, EncodeBuf};

/// A message of any type, which can only be encoded.
pub(super) struct Erased(Box<dyn FnOnce(&mut EncodeBuf<'_>) + Send + Sync>);

pub(super) fn erase(message: impl Message + 'static) -> Erased {
    Erased(Box::new(|buffer| encode(message, buffer)))
}

fn encode(message: impl Message, buffer: &mut EncodeBuf<'_>) {
    message.encode_raw(buffer);
}

/// gRPC prescribes the code `INTERNAL` for a message that cannot be parsed.
pub(super) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

pub(super) struct Codec<E, D>(Encoder<E>, Decoder<D>);
pub(super) struct Encoder<E>(fn(E, &mut EncodeBuf<'_>));
pub(super) struct Decoder<D>(fn(Bytes) -> Result<D, Status>);

/// The codec of all unary calls.
pub(super) fn erased() -> Codec<Erased, Bytes> {
    Codec(Encoder(|Erased(encode), buffer| encode(buffer)), Decoder(Ok))
}

/// The codec of a stream.
pub(super) fn typed<E: Message, D: Message + Default>() -> Codec<E, D> {
    Codec(Encoder(encode), Decoder(decode))
}

impl<E: Send + 'static, D: Send + 'static> tonic::codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Encoder<E>;
    type Decoder = Decoder<D>;

    fn encoder(&mut self) -> Encoder<E> {
        Encoder(self.0.0)
    }

    fn decoder(&mut self) -> Decoder<D> {
        Decoder(self.1.0)
    }
}

impl<E> tonic::codec::Encoder for Encoder<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, message: E, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        self.0(message, buffer);
        Ok(())
    }
}

impl<D> tonic::codec::Decoder for Decoder<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        self.0(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }
}
