//! Network messages, before and after protobuf decoding.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    quorate_cli::bytes::wire(data);
});
