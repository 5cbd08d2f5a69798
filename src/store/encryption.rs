//! Encryption of stored values with AES-256-GCM.
//!
//! A value is the key's id (4 bytes), a random salt (16 bytes), the ciphertext and the tag. Each value
//! is encrypted with its own key, HMAC-SHA256 of the salt, so that no number of values wears a key out.
//! The kind of the value is authenticated with it.
//!
//! The HMAC is keyed with the configured key, and the nonce is zero. For a document, its name is
//! authenticated.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use ring::{aead, hmac};

const ID_BYTES: usize = 4;
const SALT_BYTES: usize = 16;

/// A 256-bit key.
#[derive(Clone, Debug)]
pub struct Key {
    id: [u8; ID_BYTES],
    secret: hmac::Key,
}

impl Key {
    /// Reads 32 bytes written in hex or base64.
    ///
    /// # Errors
    /// A message that does not contain the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let base64 = || base64::engine::general_purpose::STANDARD.decode(text).ok();
        let bytes = hex::decode(text).ok().or_else(base64).filter(|bytes| bytes.len() == 32);
        let bytes =
            bytes.ok_or("expected 32 bytes in hex or base64. Hint: openssl rand -hex 32")?;
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &bytes);
        let mut id = [0; ID_BYTES];
        id.copy_from_slice(&hmac::sign(&secret, b"key id").as_ref()[..ID_BYTES]);
        Ok(Self { id, secret })
    }

    /// A label that reveals nothing about the key.
    pub fn id(&self) -> String {
        hex::encode(self.id)
    }

    fn for_value(&self, salt: &[u8]) -> Option<(aead::LessSafeKey, aead::Nonce)> {
        let key =
            aead::UnboundKey::new(&aead::AES_256_GCM, hmac::sign(&self.secret, salt).as_ref());
        Some((aead::LessSafeKey::new(key.ok()?), aead::Nonce::assume_unique_for_key([0; 12])))
    }
}

/// Why a value cannot be encrypted or decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key with this id is not configured.
    #[error(
        "it is encrypted with key {0}, which is not configured. Nothing was changed. Hint: list that \
         key in plane.yaml under store.encryption, as key or in previous_keys"
    )]
    Missing(String),
    /// Authentication failed.
    #[error("an encrypted value was changed or damaged")]
    Damaged,
    /// The system has no random numbers.
    #[error("a value could not be encrypted")]
    Failed,
}

/// The key for new values, and the keys that older values may have. The default encrypts nothing.
#[derive(Clone, Debug, Default)]
pub struct Keys(Arc<Mutex<Ring>>);

/// All clones of [`Keys`] share it, so that a rotation reaches every reader and writer.
#[derive(Debug, Default)]
pub struct Ring {
    current: Option<Arc<Key>>,
    known: Vec<Arc<Key>>,
    /// The key that this plane has rotated to, or as the leader asks the others to rotate to.
    pub announced: Option<String>,
    /// On a standby: the key that the leader has announced.
    pub wanted: Option<String>,
    /// On the leader: the key that the documents in etcd were last rewritten with.
    pub in_etcd: Option<String>,
}

impl Keys {
    /// Without a `current` key, new values are stored unencrypted.
    pub fn new(current: Option<Key>, previous: Vec<Key>) -> Self {
        let current = current.map(Arc::new);
        let known = current.clone().into_iter().chain(previous.into_iter().map(Arc::new)).collect();
        Self(Arc::new(Mutex::new(Ring { current, known, ..Ring::default() })))
    }

    pub fn ring(&self) -> MutexGuard<'_, Ring> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Encrypts new values with `key`. The earlier keys still decrypt.
    pub fn switch_to(&self, key: Key) {
        let mut ring = self.ring();
        let key = Arc::new(key);
        ring.known.retain(|known| known.id != key.id);
        ring.known.insert(0, Arc::clone(&key));
        ring.current = Some(key);
    }

    /// The id of the key for new values.
    pub fn current_id(&self) -> Option<String> {
        self.ring().current.as_deref().map(Key::id)
    }

    pub(super) fn find(&self, id: &[u8]) -> Result<Arc<Key>, KeyError> {
        let found = self.ring().known.iter().find(|key| key.id == id).cloned();
        found.ok_or_else(|| KeyError::Missing(hex::encode(id)))
    }

    /// Whether a value is stored as a new one would be; `None` stands for an unencrypted value.
    pub(super) fn is_current(&self, value: Option<&[u8]>) -> bool {
        value.and_then(|value| value.get(..ID_BYTES))
            == self.ring().current.as_ref().map(|key| &key.id[..])
    }

    /// `None` if there is no key for new values.
    pub(super) fn encrypt(&self, kind: &str, plain: &[u8]) -> Result<Option<Vec<u8>>, KeyError> {
        let Some(key) = self.ring().current.clone() else { return Ok(None) };
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt).map_err(|_| KeyError::Failed)?;
        let (own, nonce) = key.for_value(&salt).ok_or(KeyError::Failed)?;
        let mut value = [&key.id, &salt[..], plain].concat();
        let body = &mut value[ID_BYTES + SALT_BYTES..];
        let tag = own.seal_in_place_separate_tag(nonce, aead::Aad::from(kind), body);
        value.extend(tag.map_err(|_| KeyError::Failed)?.as_ref());
        Ok(Some(value))
    }

    pub(super) fn decrypt(&self, kind: &str, value: &[u8]) -> Result<Vec<u8>, KeyError> {
        let (id, rest) = value.split_at_checked(ID_BYTES).ok_or(KeyError::Damaged)?;
        let (salt, body) = rest.split_at_checked(SALT_BYTES).ok_or(KeyError::Damaged)?;
        let (own, nonce) = self.find(id)?.for_value(salt).ok_or(KeyError::Failed)?;
        let mut body = body.to_vec();
        let plain = own.open_in_place(nonce, aead::Aad::from(kind), &mut body);
        let length = plain.map_err(|_| KeyError::Damaged)?.len();
        body.truncate(length);
        Ok(body)
    }

    /// A line of JSON as it is stored in a text file: in base64 if it is encrypted.
    ///
    /// # Errors
    /// [`KeyError::Failed`].
    pub fn encrypt_line(&self, line: &str) -> Result<String, KeyError> {
        let encode = |value| base64::engine::general_purpose::STANDARD.encode(value);
        Ok(self.encrypt("line", line.as_bytes())?.map_or_else(|| line.to_owned(), encode))
    }

    /// The reverse of [`Keys::encrypt_line`]. No JSON object is valid base64.
    ///
    /// # Errors
    /// [`KeyError`] if the key is missing or the line was changed.
    pub fn decrypt_line(&self, line: &str) -> Result<String, KeyError> {
        match base64::engine::general_purpose::STANDARD.decode(line) {
            Ok(value) if value.len() > ID_BYTES + SALT_BYTES => {
                String::from_utf8(self.decrypt("line", &value)?).map_err(|_| KeyError::Damaged)
            }
            _ => Ok(line.to_owned()),
        }
    }
}
