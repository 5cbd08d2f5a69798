//! The stream in which an agent sends the files of unlogged tables, or its last WAL, to its successor.
//!
//! For the tables, it begins with a `LISTING`. Each file follows in that order, as `DATA` and then a `CHECKSUM`.

use serde::{Deserialize, Serialize};
use tonic::{Status, Streaming};

use crate::channel::DOCUMENT_BYTES_MAX;
use crate::proto::Envelope;
use crate::proto::peer_client::PeerClient;
use crate::{Client, seal};

pub const REQUEST: &str = "unlogged";
/// The files; `null` if the tables have no rows.
pub const LISTING: &str = "listing";
/// The next bytes of a file, as they are.
pub const DATA: &str = "data";
/// The CRC-32 of that file.
pub const CHECKSUM: &str = "checksum";

/// The most bytes in one `DATA`.
pub const CHUNK_BYTES: usize = 256 << 10;
/// The size of a sample.
pub const SAMPLE_BYTES: usize = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Files,
    /// Only `DATA` of random bytes, to measure the speed.
    Sample,
    /// Only `DATA`, with the WAL pages from this position on.
    LastWal(quorate_model::Position),
}

pub fn data(body: Vec<u8>) -> Envelope {
    Envelope { kind: DATA.into(), body, program: String::new() }
}

impl Client {
    /// Has no timeout.
    pub async fn fetch(&self, request: Request) -> Result<Streaming<Envelope>, Status> {
        let mut peer =
            PeerClient::new(self.channel()).max_decoding_message_size(DOCUMENT_BYTES_MAX);
        Ok(peer.fetch(self.request(seal(REQUEST, &request))).await?.into_inner())
    }
}
