//! Reads the status's structs from JSON objects only.
//!
//! A derived decoder also accepts an array of the fields, which no daemon writes. That second form
//! is a large part of the decoder's code.

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer, forward_to_deserialize_any};

use super::{
    Absence, Adverts, Bucket, Check, Cluster, Counters, FailedCheck, ForeignMaster, Holders,
    Instance, Lateness, Member, NoQuorum, Node, OnHolder, Path, Pause, Priority, RealServer,
    Silence, SorryServer, Timing, VirtualServer,
};

/// With `remote = "Self"`, serde derives inherent functions. This implements the traits with them.
macro_rules! objects {
    ($($name:ident)*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Self::serialize(self, serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::deserialize(ObjectOnly(deserializer))
            }
        }
    )*};
}

objects! {
    Absence Adverts Bucket Check Cluster Counters FailedCheck ForeignMaster Holders Instance Lateness
    Member NoQuorum Node OnHolder Path Pause Priority RealServer Silence SorryServer Timing
    VirtualServer
}

struct ObjectOnly<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for ObjectOnly<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
