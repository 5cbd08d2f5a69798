//! Journals: any text either replays or is rejected with a line number.
#![no_main]

#[allow(dead_code, reason = "each target uses one")]
mod parsers;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(text) = std::str::from_utf8(data) {
        parsers::journal(text);
    }
});
