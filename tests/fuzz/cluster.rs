//! cluster.yaml: any text either parses or is rejected with a location.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(text) = std::str::from_utf8(data) {
        quorate_cli::bytes::cluster(text);
    }
});
