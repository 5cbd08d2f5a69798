//! cluster.yaml: any text either parses or is rejected with a location.
#![no_main]

#[allow(dead_code, reason = "each target uses one")]
mod parsers;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(text) = std::str::from_utf8(data) {
        parsers::cluster(text);
    }
});
