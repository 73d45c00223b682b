//! Finds a NaN or an infinity in a value. serde_json writes them as `null`, so `Some(f64::NAN)` would come back as
//! `None`.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

/// A serializer that writes nothing, and fails at the first float that is not finite.
pub struct Finite;

macro_rules! leaves {
    ($($call:ident($($argument:ty),*)),*) => {$(
        fn $call(self, $(_: $argument),*) -> Result<()> {
            Ok(())
        }
    )*};
}

macro_rules! wrappers {
    ($($call:ident($($argument:ty),*)),*) => {$(
        fn $call<T: Serialize + ?Sized>(self, $(_: $argument,)* value: &T) -> Result<()> {
            value.serialize(self)
        }
    )*};
}

/// Implements `Serializer` for `Finite`. Each input line describes one compound type of serde: its trait, the method
/// that begins it, and the methods that take its parts.
macro_rules! serializer {
    ($($compound:ident $begin:ident($($argument:ty),*) $($part:ident($($name:ty)?))*;)*) => {
        impl Serializer for Finite {
            type Ok = ();
            type Error = Error;

            fn serialize_f32(self, number: f32) -> Result<()> {
                self.serialize_f64(number.into())
            }

            fn serialize_f64(self, number: f64) -> Result<()> {
                if number.is_finite() { Ok(()) } else { Err(Error::custom(format!("JSON has no {number}"))) }
            }

            leaves!(serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128));
            leaves!(serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128));
            leaves!(serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]));
            leaves!(serialize_none(), serialize_unit());
            leaves!(serialize_unit_struct(&str), serialize_unit_variant(&str, u32, &str));
            wrappers!(serialize_some(), serialize_newtype_struct(&str), serialize_newtype_variant(&str, u32, &str));
            $(
                type $compound = Self;

                fn $begin(self, $(_: $argument),*) -> Result<Self> {
                    Ok(self)
                }
            )*
        }

        $(impl ser::$compound for Finite {
            type Ok = ();
            type Error = Error;

            $(fn $part<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<()> {
                value.serialize(Self)
            })*

            leaves!(end());
        })*
    };
}

serializer! {
    SerializeSeq serialize_seq(Option<usize>) serialize_element();
    SerializeTuple serialize_tuple(usize) serialize_element();
    SerializeTupleStruct serialize_tuple_struct(&str, usize) serialize_field();
    SerializeTupleVariant serialize_tuple_variant(&str, u32, &str, usize) serialize_field();
    SerializeMap serialize_map(Option<usize>) serialize_key() serialize_value();
    SerializeStruct serialize_struct(&str, usize) serialize_field(&str);
    SerializeStructVariant serialize_struct_variant(&str, u32, &str, usize) serialize_field(&str);
}
