//! Journals: any text either replays or is rejected with a line number.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(text) = std::str::from_utf8(data) {
        quorate_cli::bytes::journal(text);
    }
});
