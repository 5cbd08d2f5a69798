//! Why a goal could not be reached.

use quorate_model::message::Message;

/// Why a goal could not be reached.
#[derive(Debug)]
pub(crate) struct Failed(pub(crate) Message);

impl Failed {
    pub(crate) fn new(why: impl Into<Message>) -> Self {
        Self(why.into())
    }
}

impl<E: std::error::Error> From<E> for Failed {
    fn from(error: E) -> Self {
        Failed::new(error.to_string())
    }
}

pub(crate) type Done = Result<(), Failed>;

pub(crate) fn failed<T>(why: impl Into<Message>) -> Result<T, Failed> {
    Err(Failed(why.into()))
}
