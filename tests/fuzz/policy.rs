//! policy.yaml, and its residency, windows and promotion rules.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(text) = std::str::from_utf8(data) {
        quorate_cli::bytes::policy(text);
    }
});
