//! The `plane` key of agents and users: one address, or those of several planes.

use serde::de::{Deserializer, Error, SeqAccess, Visitor};

/// One or more `host:port`, joined by commas.
pub(super) struct Planes(pub(super) String);

impl<'de> serde::Deserialize<'de> for Planes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Addresses).map(Self)
    }
}

struct Addresses;

impl<'de> Visitor<'de> for Addresses {
    type Value = String;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("host:port, or a list of them")
    }

    fn visit_str<E: Error>(self, address: &str) -> Result<String, E> {
        Ok(address.to_owned())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<String, A::Error> {
        let mut addresses: Vec<String> = vec![];
        while let Some(address) = list.next_element()? {
            addresses.push(address);
        }
        match addresses.len() {
            0 => Err(A::Error::invalid_length(0, &self)),
            _ => Ok(addresses.join(",")),
        }
    }
}
